#include "request/stages/admission.h"

#include <algorithm>
#include <limits>
#include <string_view>
#include <utility>
#include <vector>

#include "base/memory_account.h"
#include "base/text.h"
#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "commands/core/feature_level.h"
#include "commands/core/once_call.h"
#include "commands/core/runaways.h"
#include "commands/scripting/lua/watch.h"
#include "engine/command_kind.h"
#include "engine/errors.h"
#include "keyspace/event_rules.h"
#include "net/resp/reply_check.h"
#include "request/batch/session_state.h"

namespace kiwi::request {

using commands::Args;
using commands::Command;
using commands::CommandTable;
using commands::Special;
using Wait = Placement::Wait;

namespace {

constexpr runtime::Duration kHoldPause = 100ms;

// Returns true if the request will use the keyspace. An EXEC that cannot run counts as not using
// it, so that it gets its usual error, such as EXECABORT.
bool UsesKeyspace(const SessionState& session, const Request& request) {
  return request.is_exec() ? session.multi.can_exec() : engine::IsOnKeyspace(*request.command);
}

bool HasCaughtUpOnce(raft::Node& node) {
  return node.ReadAllowed() || node.FreshWithin(std::numeric_limits<int64_t>::max());
}

bool IsKnownToWrite(const SessionState& session, const Request& request) {
  return request.is_exec() ? session.multi.can_exec() && session.multi.queue.has_data_write()
                           : engine::IsDataWrite(*request.command);
}

bool MayAddData(const SessionState& session, const Request& request) {
  if (request.is_exec()) {
    return std::ranges::any_of(session.multi.queue.commands(),
                               [](const auto& queued) { return queued.may_add_memory(); });
  }
  return request.command->Is(commands::kDenyOom | commands::kScript) ||
         request.command->Is(commands::Special::kOnce);
}

bool MayRunAway(const Request& request) {
  const Command& command = *request.command;
  return request.is_exec() || command.Is(commands::kScript) || command.Is(Special::kOnce) ||
         (command.Is(commands::kWrite) && !commands::IsAlwaysAffordable(command));
}

// Returns the error for an unknown command or a wrong number of arguments, or else an empty string.
// The error does not reveal to an unauthenticated client which commands exist.
std::string CheckForm(const SessionState& session, const Command* command, Args args) {
  if (command != nullptr && CommandTable::ArityOk(*command, args.size())) return {};
  if (!session.authenticated() && (command == nullptr || !command->Is(commands::kNoAuth)))
    return std::string(engine::kNoAuthError);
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

std::optional<Step> Admission::Admit(Batch& batch, Request& request) {
  SessionState& session = batch.session();
  const Args args = batch.ArgsOf(request);

  // Check the request and its connection.
  if (request.fault != InputFault::kNone) {
    if (request.fault == InputFault::kNoRoom) return batch.Reject(args[0]);
    session.CloseAfterReply();
    return batch.Reject("ERR " + std::string(args[0]));
  }
  if (const std::string error = CheckForm(session, request.command, args); !error.empty())
    return batch.Reject(error);
  const Command& command = *request.command;
  if (const std::optional<Step> step = AdmitSession(batch, request)) return step;

  // Check that this node is serving, and is the right node for the request.
  if (!gate_->open() && (gate_->Refuses(command) || UsesKeyspace(session, request))) {
    if (gate_->needs_operator()) session.CloseAfterReply();
    return batch.Reject(gate_->Error());
  }
  if (command.Is(Special::kPing) && !session.in_transaction()) {
    // Even stale reads fail on a node that has never caught up, because its users may be outdated.
    if (const std::string error = gate_->PingError();
        !error.empty() && !(HasCaughtUpOnce(*node_) && MayReadStale(session)))
      return batch.Reject(error);
  }
  if (const uint64_t wanted = commands::FeatureLevelOf(command, args);
      wanted > raft::kBaseFeatureLevel && wanted > node_->feature_level()) {
    // The level is replicated state, so only a node that has caught up may refuse the command.
    if (!gate_->open()) return batch.Reject(gate_->Error());
    if (const std::optional<Step> step = AdmitRead(batch, request)) return step;
    if (const uint64_t level = node_->feature_level(); wanted > level)
      return batch.Reject(commands::FeatureLevelError(command.full_name, wanted, level));
  }
  if (lacks_shard_options() && UsesKeyspace(session, request))
    return batch.Reject(engine::kNotAShardError);
  if (redirect_ != nullptr) {
    if (const std::optional<Step> step = Place(batch, request)) return step;
  }
  if (session.login.provisional() || !engine::IsOnKeyspace(command)) {
    if (const std::optional<Step> step = authorizer_->AwaitCurrentUsers(batch, request))
      return step;
  }

  // Check that the node can do the work now.
  if (batch.NeedsMemory(request) && memory_->RefusesGrowth()) {
    // Do not reject yet if the pass has pending writes: applying them may free memory.
    if (batch.has_pending_writes()) return Step::kEndPass;
    if (memory_->MustCatchUp(batch)) return Step::kAwaitRead;
    if (memory_->RefusesGrowth())
      return batch.Reject(commands::OutOfMemoryError(memory_->LimitReached(batch, request)));
  }
  if (IsKnownToWrite(session, request)) {
    if (const std::optional<Step> step = AdmitWrite(batch, request)) return step;
  }
  // The workers' circuit has kept the batch out of their queue. A request that has been blocked is
  // exempt, because `refused` was set before its wait and may be hours old.
  if (batch.submission.refused && !batch.next_has_blocked() && UsesKeyspace(session, request)) {
    return breaker_->Admit(Circuit::kWorkers, batch.priority(), batch.watched)
               ? Step::kMoveToWorker
               : AtOpenCircuit(batch, Circuit::kWorkers);
  }
  return std::nullopt;
}

// A held request asks the circuit again, so it can become a probe. It is in no queue meanwhile, so
// it has no effect if its client leaves.
Step Admission::AtOpenCircuit(Batch& batch, Circuit circuit) const {
  // A node that cannot even read sends its clients away, instead of making them wait or retry here.
  if (const std::string error = gate_->PingError(); circuit == Circuit::kLog && !error.empty())
    return batch.RejectVerbatim(error);
  if (WaitsAtOpenCircuit(batch.session(), batch.requests[batch.pass.next])) {
    runtime::Runtime& runtime = node_->runtime();
    if (*runtime.stopping())
      return batch.RejectVerbatim(engine::ProposalErrorText(raft::ProposalError::kShutdown));
    batch.pass.held = batch.WantsRetry();
    if (batch.pass.held)
      return batch.AwaitAfterReplies([&runtime] { return Event{{}, runtime.After(kHoldPause)}; });
    batch.session().CloseAfterReply();
  }
  batch.session().login.CountRefusal();
  return batch.Reject(breaker_->Refuse(circuit, batch.priority()));
}

// Redis never refuses PUBLISH, so programs such as Socket.IO do not handle its errors.
bool Admission::WaitsAtOpenCircuit(const SessionState& session, const Request& request) const {
  return (request.command != nullptr && request.command->Is(Special::kPublish)) ||
         queue_users_->Contains(session.user().name);
}

// Only the circuit of the highest priority counts. While a lower one is open, an operator may need
// such a change to end the overload.
std::string Admission::ChangeError() const {
  constexpr scheduler::Priority kHigh = scheduler::Priority::kHigh;
  const BreakerStatus status = breaker_->Status(node_->runtime().NowNs());
  const bool open = status.levels[static_cast<size_t>(kHigh)].states[Circuit::kLog] ==
                    scheduler::BreakerState::kOpen;
  return open ? breaker_->Refuse(Circuit::kLog, kHigh) : "";
}

bool Admission::ClosesInstead(const Batch& batch, const Request& request,
                              std::string_view error) const {
  if (request.command == nullptr || resp::ErrorCode(error) != "LOADING") return false;
  if (batch.session().import_id() != 0) return false;  // An import cannot resume after a close.
  const Command& command = *request.command;
  if (command.Is(Special::kSubscribe) || command.Is(Special::kPublish)) return true;
  // These clients have asked for errors, or can still read here. Operators need the reason.
  const SessionState& session = batch.session();
  if (session.reports_unknown() || node_->driver().fails_fast() ||
      session.consistency().level != commands::ReadLevel::kLinearizable ||
      command.Is(commands::kAdmin))
    return false;
  return (engine::IsOnKeyspace(command) || command.Is(commands::kScript)) &&
         (session.record->Has(connection::ClientRecord::kServed) || batch.wait.waited());
}

// Applies the redirects of cluster mode. During an election or just after a restart, the request
// waits for a leader instead of failing with CLUSTERDOWN. Reads outside cluster mode wait in the
// same way.
std::optional<Step> Admission::Place(Batch& batch, Request& request) {
  const Command& command = *request.command;
  Placement placement = redirect_->Check(batch.session(), command, batch.ArgsOf(request));
  if (command.Is(commands::Special::kSlotMap) && MayLackSlotMap()) placement.wait = Wait::kCatchUp;
  const Freshness& freshness = batch.pass.freshness;
  const bool waits =
      placement.wait == Wait::kLeader || (placement.wait == Wait::kCatchUp && !freshness.proven());
  if (waits && !freshness.refused()) return Step::kAwaitRead;
  if (engine::IsOnKeyspace(command) || !placement.error.empty())
    NotePlacement(*batch.session().record, placement);
  if (!placement.error.empty()) return batch.RejectVerbatim(placement.error);
  if (placement.wait == Wait::kHandover) return AwaitSlots(batch);
  request.on_replica = placement.on_replica;
  return std::nullopt;
}

// Tracks which clients take this node for the leader, so that a planned stop can wait for them.
void Admission::NotePlacement(connection::ClientRecord& client, const Placement& placement) {
  constexpr auto kFlag = connection::ClientRecord::kNeedsRedirect;
  if (placement.error.empty()) {
    if (const bool leads = node_->is_leader(); client.Has(kFlag) != leads)
      client.SetFlag(kFlag, leads);
  } else if (resp::ErrorCode(placement.error) == "MOVED" && !node_->is_leader()) {
    redirected_ns_.store(node_->runtime().NowNs(), std::memory_order_relaxed);
    client.SetFlag(kFlag, false);
  }
}

// Returns true if the slot map may be outdated, because the node has never caught up since it
// started.
bool Admission::MayLackSlotMap() const { return gate_->open() && !HasCaughtUpOnce(*node_); }

bool Admission::Serves(const Batch& batch) const {
  const Command& command = *batch.requests[batch.pass.next].command;
  return gate_->open() &&
         (!cluster_enabled() || redirect_->Serves(batch.session(), engine::IsDataWrite(command)));
}

Step Admission::AwaitSlots(Batch& batch) {
  // A client that was already blocked does not wait for the slot. It goes back to waiting for its
  // keys, so that its command's own timeout applies.
  if (batch.next_has_blocked()) return Step::kEndPass;
  if (batch.pass.gave_up_on_slots()) return batch.RejectVerbatim(commands::kSlotMovingError);
  return batch.AwaitAfterReplies([this, &batch] { return BeginSlotWait(batch); });
}

std::optional<Step> Admission::Throttle(Batch& batch, const Request& request,
                                        WriteThrottle& throttle) const {
  std::vector<int> positions;
  const auto delayed = [&](const commands::Command& command, commands::Args args, int db) {
    positions.clear();
    return command.Is(commands::kWrite) &&
           commands::CommandTable::KeyPositions(command, args, &positions) &&
           std::ranges::any_of(positions, [&](int at) {
             return throttle.Delays(db, args[static_cast<size_t>(at)]);
           });
  };
  const auto queued_is_delayed = [&](const engine::QueuedCommands::Queued& queued) {
    return delayed(*queued.command, queued.args, queued.db);
  };
  const bool waits =
      request.is_exec()
          ? std::ranges::any_of(batch.session().multi.queue.commands(), queued_is_delayed)
          : delayed(*request.command, batch.ArgsOf(request), request.db);
  if (!waits) return std::nullopt;
  return batch.RetryAfter(WriteThrottle::kPause);
}

Event Admission::BeginSlotWait(Batch& batch) const {
  // A handover normally takes milliseconds. The limit covers an election in either shard.
  constexpr runtime::Duration kWaitMax = 5s;
  batch.pass.awaited_slots_version = batch.pass.slots_version;
  return {slots_.ChangedSince(batch.pass.slots_version), node_->runtime().After(kWaitMax)};
}

Placement Admission::RecheckSlots(const Batch& batch, const Request& request) const {
  if (lacks_shard_options()) return {.error = std::string(engine::kNotAShardError)};
  if (!slots_.sharded()) return {};
  const Placement placement =
      redirect_->Recheck(batch.session(), *request.command, batch.ArgsOf(request),
                         request.is_exec() ? &request.transaction->queue : nullptr);
  if (placement.wait == Placement::Wait::kHandover && batch.pass.gave_up_on_slots())
    return {.error = std::string(commands::kSlotMovingError)};
  return placement;
}

std::optional<Step> Admission::AdmitSession(Batch& batch, Request& request) {
  SessionState& session = batch.session();
  const Command& command = *request.command;
  const bool unrestricted = session.login.unrestricted();
  if (!unrestricted) {
    if (session.login.provisional()) authorizer_->ConfirmLogin(batch);
    if (const std::string error = Authorizer::CheckLogin(session, command); !error.empty()) {
      if (const std::optional<Step> step = ConfirmDenial(batch, request)) return step;
      return batch.Reject(error);
    }
  }
  if (lua::ScriptWatch::busy() && !command.Is(commands::kAllowBusy) && !batch.next_has_blocked())
    return batch.Reject(lua::ScriptWatch::BusyError());
  if (command.Is(commands::kProtected) && !session.MayUseProtected()) {
    return batch.Reject(
        "ERR " + AsciiUpper((command.parent != nullptr ? *command.parent : command).full_name) +
        " command not allowed. If the enable-debug-command option is set to \"local\", you can "
        "run it from a local connection, otherwise you need to set this option in the "
        "configuration file, and then restart the server.");
  }
  if (session.listens()) {
    if (const std::string error = CheckListener(session, command); !error.empty())
      return batch.Reject(error);
  }
  if (session.in_transaction() && command.Is(commands::kNoMulti))
    return batch.Reject("ERR Command '" + command.full_name + "' not allowed inside a transaction");
  if (unrestricted) return std::nullopt;

  const Args args = batch.ArgsOf(request);
  const int db = session.multi.queue.selected().value_or(session.db());
  if (authorizer_->Permits(session, command, args, db)) return std::nullopt;
  if (const std::optional<Step> step = ConfirmDenial(batch, request)) return step;
  const std::string error =
      authorizer_->CheckPermissions(session, command, args, db, session.in_transaction());
  if (!error.empty()) return batch.Reject(error);
  // The request is an EXEC, and only some of its commands are denied.
  authorizer_->RecheckQueued(session, session.multi.queue, session.db());
  return std::nullopt;
}

std::optional<Step> Admission::ConfirmDenial(Batch& batch, Request& request) {
  const SessionState& session = batch.session();
  const Command& command = *request.command;
  // In both cases this node has applied a revocation.
  if (session.closing() || batch.next_has_blocked()) return std::nullopt;
  if (batch.pass.freshness.proven() || node_->ReadAllowed())
    return session.login.is_current() ? std::nullopt : std::optional(Step::kEndPass);
  if (!session.authenticated() ||
      !(engine::IsOnKeyspace(command) || command.Is(commands::kScript | commands::kPubsub)))
    return authorizer_->TryToCatchUp(batch);
  if (!gate_->open()) return batch.Reject(gate_->Error());
  if (command.Is(commands::kReadOnly) && MayReadStale(session)) return std::nullopt;
  return AwaitLeader(batch);
}

std::optional<Step> Admission::AdmitToPass(Batch& batch, const Request& request) const {
  const Command& command = *request.command;
  if (batch.pass.applied.runaway_passes >= commands::kRunawaysMax && MayRunAway(request))
    return batch.Reject(commands::kAfterRunaways);
  if (!batch.has_pending_writes()) return std::nullopt;
  // All records of a pass must belong to one ACL user.
  if (command.Is(commands::kNoAuth)) return Step::kEndPass;
  // PING or MULTI need not wait for earlier writes, unless a monitor would see them out of order.
  const bool overtakes =
      !command.Is(commands::kWrite | commands::kReadOnly) && !command.Is(Special::kPublish);
  return overtakes && recorder_->monitored() ? std::optional(Step::kEndPass) : std::nullopt;
}

std::optional<Step> Admission::AdmitRead(Batch& batch, Request& request) {
  // A read after a pending write runs at or after that write's log position, so it needs no proof
  // of freshness.
  if (batch.has_pending_writes()) return std::nullopt;
  if (IsFreshEnough(batch, request)) {
    // If this node has applied an ACL user change since Admit ran, end the pass, so that the next
    // pass admits the request again.
    if (batch.session().login.is_current()) return std::nullopt;
    return Step::kEndPass;
  }
  return AwaitLeader(batch);
}

std::optional<Step> Admission::AdmitSubscription(Batch& batch, Request& request) {
  if (batch.has_pending_writes()) return Step::kEndPass;
  // A client may leave even if this node cannot catch up.
  if (request.command->spec->channels.first == 0 &&
      (batch.pass.freshness.refused() || !gate_->open()))
    return std::nullopt;
  if (batch.pass.freshness.proven() || node_->ReadAllowed()) return std::nullopt;
  return AwaitLeader(batch);
}

std::optional<Step> Admission::AdmitSubscribe(Batch& batch, Request& request) {
  if (const std::optional<Step> step = AdmitSubscription(batch, request)) return step;
  const bool adds = request.command->spec->channels.first != 0;
  if (!adds || batch.session().ReserveFor(*request.command, batch.ArgsOf(request)))
    return std::nullopt;
  return batch.Reject(memory::kNoRoomError);
}

Step Admission::AwaitLeader(Batch& batch) {
  if (!batch.pass.freshness.refused()) return Step::kAwaitRead;

  // No leader has confirmed this node's state in time.
  std::string_view error =
      node_->leader() == raft::kNoNode ? engine::kNoLeaderError : engine::kBehindError;
  if (batch.session().consistency().level == commands::ReadLevel::kBounded) {
    error = engine::kStaleError;
    recorder_->counters().Add(Counter::kStaleReadsRefused);
  }
  return batch.RejectVerbatim(error);
}

// Returns true if this node's data are fresh enough for the batch's reads. All requests of a batch
// arrived before it began to run, so one proof by a quorum or the leader's lease covers them all.
// ReadGrant::kWeak is not reused, because CLIENT CONSISTENCY may change the connection's demands
// within the batch.
bool Admission::IsFreshEnough(Batch& batch, const Request& request) const {
  if (batch.pass.freshness.proven()) return true;
  if (node_->ReadAllowed()) {
    batch.pass.freshness.Grant(ReadGrant::kLease);
    return true;
  }
  // This read proposed deleting expired keys, and the proposal was lost. Retrying it needs a
  // leader, so wait for one even if the connection accepts stale data.
  if (request.expiry_failures > 0) return false;
  // A detached write decides from this node's users and definitions what it logs.
  if (batch.session().consistency().level == commands::ReadLevel::kLinearizable ||
      (request.command->spec->detached && request.command->Is(commands::kWrite)))
    return LeaseCovers(batch, request);
  const bool allowed = MayReadStale(batch.session());
  if (allowed) batch.pass.freshness.Grant(ReadGrant::kWeak);
  return allowed;
}

bool Admission::LeaseCovers(Batch& batch, const Request& request) const {
  // Anything but a plain read may depend on more than its keys. An invalidation for a tracking
  // client must not arrive after the reply to a later read.
  const Command& command = *request.command;
  const bool plain =
      command.Is(commands::kReadOnly) && !command.spec->detached &&
      !command.Is(commands::kScript | commands::kReadsKeyspace | commands::kBlocking) &&
      !batch.session().tracking().on();
  raft::HashSlots slots;
  if (const keyspace::HashedKey* const key = request.hashed_key();
      plain && engine::IsOnlyKey(command, key)) {
    slots = raft::HashSlots(&key->slot, 1);
  } else if (plain) {
    thread_local std::vector<uint16_t> found;
    found.clear();
    if (engine::AppendKeySlots(command, batch.ArgsOf(request), &found)) slots = found;
  }
  keyspace::StripeSet stripes;
  for (const uint16_t slot : slots) stripes.AddSlot(slot);
  // Any write may append to an event stream, without marking it. The rules are read after the
  // marks, because a new rule marks every stripe only until it is applied.
  const bool covered =
      node_->LeaseCovers(slots) &&
      ((stripes.bits() & keyspace_.event_rules().stripes().bits()) == 0 || node_->LeaseCovers({}));
  if (!node_->is_leader()) {
    recorder_->counters().Add(covered ? Counter::kFollowerReadsLocal
                                      : Counter::kFollowerReadsFallback);
  }
  if (covered) batch.pass.freshness.Grant(ReadGrant::kUnmarked);
  return covered;
}

bool Admission::MayReadStale(const SessionState& session) const {
  const commands::ReadConsistency wanted = session.consistency();
  return wanted.level == commands::ReadLevel::kAny ||
         (wanted.level == commands::ReadLevel::kBounded &&
          node_->FreshWithin(int64_t{wanted.max_staleness_ms} * 1'000'000));
}

std::optional<Step> Admission::AdmitMessage(Batch& batch) {
  if (!node_->short_of_space()) return std::nullopt;
  return batch.Reject(engine::kShortOfSpaceError);
}

std::optional<Step> Admission::AdmitWrite(Batch& batch, Request& request) {
  const SessionState& session = batch.session();
  const std::string_view error = WriteError(session, request, MayAddData(session, request));
  if (error.empty()) return std::nullopt;
  return batch.Reject(error);
}

std::string_view Admission::WriteError(const SessionState& session, const Request& request,
                                       bool adds_data) const {
  return request.on_replica ? engine::kReadOnlyError : WriteError(session.import_id(), adds_data);
}

std::string_view Admission::WriteError(uint64_t import_id, bool adds_data) const {
  if (node_->storage_failed()) return engine::kStorageFailedError;
  if (adds_data && node_->short_of_space()) return engine::kShortOfSpaceError;
  if (import_id != keyspace_.import_id()) [[unlikely]]
    return import_id == 0 ? engine::kImportModeError : engine::kImportEndedError;
  const uint8_t why = no_writes_.load(std::memory_order_relaxed);
  if (why == 0) return {};
  if ((why & kDisputed) != 0) return engine::kDisputedError;
  return (why & kReadOnly) != 0 ? engine::kReadOnlyError : engine::kFewReplicasError;
}

std::optional<Step> Admission::AdmitSize(Batch& batch, Request& request, size_t used_bytes) {
  if (used_bytes + engine::QueuedCommands::BytesOf(batch.ArgsOf(request)) <= raft::kRecordBytesMax)
    return std::nullopt;
  return batch.Reject(engine::kTooLargeError);
}

}  // namespace kiwi::request
