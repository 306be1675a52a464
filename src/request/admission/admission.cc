#include "request/admission/admission.h"

#include <algorithm>
#include <limits>
#include <utility>

#include "commands/core/cluster_mode.h"
#include "commands/core/once_call.h"
#include "request/admission/command_kind.h"
#include "request/admission/errors.h"
#include "request/thread_state.h"
#include "script/watch.h"

namespace kiwi::request {

using commands::Args;
using commands::Command;
using commands::CommandTable;

namespace {

// An EXEC that cannot run does not use the keyspace, and gets its own error.
bool UsesKeyspace(const SessionState& session, const Request& request) {
  return request.is_exec() ? session.can_exec() : IsOnKeyspace(*request.command);
}

bool IsKnownToWrite(const SessionState& session, const Request& request) {
  return request.is_exec() ? session.can_exec() && session.queue().has_data_write()
                           : IsDataWrite(*request.command);
}

bool MayAddData(const SessionState& session, const Request& request) {
  if (request.is_exec()) {
    return std::ranges::any_of(session.queue().commands(),
                               [](const auto& queued) { return queued.may_add_memory(); });
  }
  return request.command->Is(commands::kDenyOom | commands::kScript) ||
         request.command->Is(commands::Special::kOnce);
}

// Returns the error for an unknown command or a wrong number of arguments. A client that has not
// logged in does not learn which commands exist.
std::string CheckForm(const SessionState& session, const Command* command, Args args) {
  if (command != nullptr && CommandTable::ArityOk(*command, args.size())) return {};
  if (!session.authenticated() && (command == nullptr || !command->Is(commands::kNoAuth)))
    return std::string(kNoAuthError);
  return command == nullptr ? CommandTable::UnknownCommandError(args)
                            : CommandTable::ArityError(*command);
}

// Returns the error for a command that a subscriber, a monitor or a replica may not send.
std::string CheckListener(const SessionState& session, const Command& command) {
  if (session.follows()) {
    const bool uses_data = command.Is(commands::kWrite | commands::kReadOnly) ||
                           command.Is(commands::Special::kPublish);
    return uses_data ? "ERR Replica can't interact with the keyspace" : "";
  }
  if (session.resp_version() != 2 || command.Is(commands::kWhileSubscribed)) return {};
  return "ERR Can't execute '" + command.full_name +
         "': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this "
         "context";
}

}  // namespace

void Admission::AdmitPass(Batch& batch) {
  Submission& submission = batch.submission;
  if (!batch.requests.on_keyspace() || submission.refused) return;
  if (std::exchange(submission.judged, false)) {
    // A loop's iteration is short compared with any deadline, so its start is precise enough.
    const net::Loop* const loop = CurrentLoop();
    const int64_t now_ns = loop != nullptr ? loop->woke_ns() : SystemClock().MonotonicNs();
    if (now_ns - submission.since_ns > breaker_->queue_deadline_ns(batch.priority())) {
      batch.outcome.end = BatchEnd::kQueuedTooLong;
    }
  }
  submission.refused =
      !breaker_->all_closed() && !submission.probe && breaker_->IsOpen(batch.priority());
}

std::optional<Step> Admission::Admit(Batch& batch, Request& request) {
  SessionState& session = batch.session();
  const Args args = batch.ArgsOf(request);
  const auto reject = [&](std::string_view error) {
    return recorder_->Reject(batch, request, error);
  };

  // Check the request and its connection.
  if (request.protocol_error) {
    session.CloseAfterReply();
    return reject("ERR " + std::string(args[0]));
  }
  if (const std::string error = CheckForm(session, request.command, args); !error.empty())
    return reject(error);
  const Command& command = *request.command;
  if (const std::string error = CheckSession(batch, command, args); !error.empty())
    return reject(error);

  // Check that this is the right node.
  if (!gate_->open() && (gate_->Refuses(command) || UsesKeyspace(session, request))) {
    if (gate_->hopeless()) session.CloseAfterReply();
    return reject(gate_->Error());
  }
  if (lacks_shard_options() && UsesKeyspace(session, request)) return reject(kNotAShardError);
  if (redirect_ != nullptr) {
    if (const std::optional<Step> step = Place(batch, request)) return step;
  }
  if (session.provisional() || !IsOnKeyspace(command)) {
    if (const std::optional<Step> step = authorizer_->AwaitCurrentUsers(batch, request))
      return step;
  }

  // Check that the node can do the work now.
  if (batch.NeedsMemory(request) && !memory_->evictor().enabled() && memory_->Exceeded()) {
    // The connection's earlier writes may free memory.
    return batch.has_pending_writes() ? Step::kEndPass : reject(kOutOfMemoryError);
  }
  if (IsKnownToWrite(session, request)) {
    if (const std::optional<Step> step = AdmitWrite(batch, request)) return step;
  }
  // The breaker's verdict on a woken client may be hours old.
  if (batch.submission.refused && !batch.next_has_blocked() && UsesKeyspace(session, request)) {
    breaker_->CountRefused(batch.priority());
    return reject(Breaker::RefusalText(batch.priority()));
  }
  return std::nullopt;
}

// Applies the redirects of cluster mode. An election or a restart is not an outage, so the request
// waits for its end, as a read outside cluster mode does.
std::optional<Step> Admission::Place(Batch& batch, Request& request) {
  using Wait = Placement::Wait;
  const Command& command = *request.command;
  Placement placement = redirect_->Check(batch.session(), command, batch.ArgsOf(request));
  if (command.Is(commands::Special::kSlotMap) && MayLackSlotMap()) placement.wait = Wait::kCatchUp;
  if (placement.wait == Wait::kLeader ||
      (placement.wait == Wait::kCatchUp && batch.pass.read_grant < ReadGrant::kQuorum)) {
    if (!batch.pass.reads_refused)
      return batch.has_pending_writes() ? Step::kEndPass : Step::kAwaitRead;
    batch.outcome.end = BatchEnd::kProvedNothing;
  }
  if (!placement.error.empty()) return recorder_->RejectVerbatim(batch, request, placement.error);
  if (placement.wait == Wait::kHandover) return AwaitSlots(batch, request);
  request.on_replica = placement.on_replica;
  return std::nullopt;
}

// Returns true until the node has caught up for the first time since its start.
bool Admission::MayLackSlotMap() const {
  return gate_->open() && !node_->ReadAllowed() &&
         !node_->FreshWithin(std::numeric_limits<int64_t>::max());
}

bool Admission::Serves(const Batch& batch) const {
  const Command& command = *batch.requests[batch.pass.next].command;
  return gate_->open() &&
         (!cluster_enabled() || redirect_->Serves(batch.session(), IsDataWrite(command)));
}

Step Admission::AwaitSlots(Batch& batch, Request& request) {
  Pass& pass = batch.pass;
  // A blocked client goes on waiting for its keys, where its own timeout applies.
  if (batch.next_has_blocked()) return Step::kEndPass;
  if (pass.gave_up_on_slots())
    return recorder_->RejectVerbatim(batch, request, commands::kSlotMovingError);
  // The wait gets a pass of its own, which the circuit breaker does not judge. Earlier replies are
  // sent first.
  const bool judged = !std::exchange(pass.met_handover, true);
  if (judged || pass.next != pass.begin || !batch.outcome.replies.empty()) return Step::kEndPass;
  return Step::kAwaitSlots;
}

Placement Admission::RecheckSlots(const Batch& batch, const Request& request) const {
  if (lacks_shard_options()) return {.error = std::string(kNotAShardError)};
  if (!slots_.sharded()) return {};
  const Placement placement =
      redirect_->Recheck(batch.session(), *request.command, batch.ArgsOf(request),
                         request.is_exec() ? &request.transaction->queue : nullptr);
  if (placement.wait == Placement::Wait::kHandover && batch.pass.gave_up_on_slots())
    return {.error = std::string(commands::kSlotMovingError)};
  return placement;
}

std::string Admission::CheckSession(Batch& batch, const Command& command, Args args) {
  SessionState& session = batch.session();
  const bool unrestricted = session.unrestricted();
  if (!unrestricted) {
    if (session.provisional()) authorizer_->ConfirmLogin(batch);
    if (std::string error = Authorizer::CheckLogin(session, command); !error.empty()) return error;
  }
  if (script::ScriptWatch::busy() && !command.Is(commands::kAllowBusy) &&
      !batch.next_has_blocked()) {
    return script::ScriptWatch::BusyError();
  }
  if (const uint64_t wanted = commands::FeatureLevelOf(command, args);
      wanted > raft::kBaseFeatureLevel && wanted > node_->feature_level()) {
    return "ERR '" + command.full_name + "' needs feature level " + std::to_string(wanted) +
           ", and the cluster is at " + std::to_string(node_->feature_level()) +
           " until all of its nodes run a version that supports it";
  }
  if (command.Is(commands::kProtected) && !session.MayUseProtected()) {
    return "ERR " + (command.parent != nullptr ? command.parent->full_name : command.full_name) +
           " command not allowed. If the enable-debug-command option is set to \"local\", you can "
           "run it from a local connection, otherwise you need to set this option in the "
           "configuration file, and then restart the server.";
  }
  if (session.listens()) {
    if (std::string error = CheckListener(session, command); !error.empty()) return error;
  }
  if (session.in_transaction() && command.Is(commands::kNoMulti))
    return "ERR Command '" + command.full_name + "' not allowed inside a transaction";
  if (unrestricted) return {};
  const int db = session.queue().selected().value_or(session.db());
  std::string error =
      authorizer_->CheckPermissions(session, command, args, db, session.in_transaction());
  if (error.empty() && command.Is(commands::Special::kExec) && session.can_exec()) {
    authorizer_->RecheckQueued(session, session.queue(), session.db());
  }
  return error;
}

std::optional<Step> Admission::AdmitRead(Batch& batch, Request& request) {
  // A read that follows a write runs at that write's log position, or later.
  if (batch.has_pending_writes()) return std::nullopt;
  if (IsFreshEnough(batch)) {
    // The node may have applied a change of users since Admit. The next pass then admits it again.
    if (batch.session().user_is_current()) return std::nullopt;
    return Step::kEndPass;
  }
  if (!batch.pass.reads_refused) return Step::kAwaitRead;

  // No leader has confirmed this node's state in time.
  batch.outcome.end = BatchEnd::kProvedNothing;
  std::string_view error = node_->leader() == raft::kNoNode ? kNoLeaderError : kBehindError;
  if (batch.session().consistency().level == commands::ReadLevel::kBounded) {
    error = kStaleError;
    recorder_->counters().Add(Counter::kStaleReadsRefused);
  }
  return recorder_->RejectVerbatim(batch, request, error);
}

// All requests of a batch arrived before it began, so one proof of freshness serves them all. A
// weak grant is checked again, because the connection may change its consistency within the batch.
bool Admission::IsFreshEnough(Batch& batch) const {
  if (batch.pass.read_grant >= ReadGrant::kQuorum) return true;
  if (node_->ReadAllowed()) {
    batch.pass.read_grant = ReadGrant::kLease;
    return true;
  }
  const commands::ReadConsistency wanted = batch.session().consistency();
  const bool allowed = wanted.level == commands::ReadLevel::kAny ||
                       (wanted.level == commands::ReadLevel::kBounded &&
                        node_->FreshWithin(int64_t{wanted.max_staleness_ms} * 1'000'000));
  if (allowed) batch.pass.read_grant = ReadGrant::kWeak;
  return allowed;
}

std::optional<Step> Admission::AdmitWrite(Batch& batch, Request& request) {
  const std::string_view error = WriteError(request, MayAddData(batch.session(), request));
  if (error.empty()) return std::nullopt;
  if (node_->storage_failed() || node_->short_of_space())
    batch.outcome.end = BatchEnd::kProvedNothing;
  return recorder_->Reject(batch, request, error);
}

std::string_view Admission::WriteError(const Request& request, bool adds_data) const {
  if (node_->storage_failed()) return kStorageFailedError;
  if (adds_data && node_->short_of_space()) return kShortOfSpaceError;
  if (request.on_replica) return kReadOnlyError;
  const uint8_t why = no_writes_.load(std::memory_order_relaxed);
  if (why == 0) return {};
  if ((why & kDisputed) != 0) return kDisputedError;
  return (why & kReadOnly) != 0 ? kReadOnlyError : kFewReplicasError;
}

std::optional<Step> Admission::AdmitSize(Batch& batch, Request& request, size_t used_bytes) {
  if (used_bytes + QueuedCommands::BytesOf(batch.ArgsOf(request)) <= raft::kRecordBytesMax)
    return std::nullopt;
  return recorder_->Reject(batch, request, kTooLargeError);
}

}  // namespace kiwi::request
