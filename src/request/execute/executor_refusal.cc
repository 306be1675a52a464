// Checks that refuse a command before it runs, and their errors.
#include <algorithm>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "commands/scripting/script_call.h"
#include "request/admission/breaker.h"
#include "request/admission/client_gate.h"
#include "request/blocking/blocked_clients.h"
#include "request/execute/executor.h"
#include "request/session/session_state.h"
#include "script/function.h"
#include "script/watch.h"

namespace kiwi::request {

using commands::Args;
using commands::Command;
using commands::CommandTable;
using protocol::ReplyWriter;

namespace {

constexpr std::string_view kNoAuthError = "NOAUTH Authentication required.";

}  // namespace

std::string Executor::Refusal(SessionState& session, const Command& command, Args args) {
  if (!CommandTable::ArityOk(command, args.size())) return CommandTable::ArityError(command);
  const bool unrestricted = session.unrestricted();
  if (!unrestricted) [[unlikely]] {
    if (!session.FollowUser()) {  // deleted: its connection is about to be closed
      session.CloseAfterReply();
      return std::string(kNoAuthError);
    }
    if (!session.authenticated() && !command.Is(commands::kNoAuth)) {
      return std::string(kNoAuthError);
    }
  }
  if (script::ScriptWatch::busy() && !command.Is(commands::kAllowBusy)) [[unlikely]] {
    if (!command.Is(commands::Special::kExec) || !session.in_transaction()) {
      return script::ScriptWatch::BusyError();
    }
    session.EndTransaction();
    return "EXECABORT Transaction discarded because of: " + script::ScriptWatch::BusyError();
  }
  if (const uint64_t wanted = command.spec->feature_level;
      wanted > raft::kBaseFeatureLevel && wanted > node_->feature_level()) [[unlikely]] {
    return "ERR '" + command.full_name + "' needs feature level " + std::to_string(wanted) +
           ", and the cluster is at " + std::to_string(node_->feature_level()) +
           " until all of its nodes run a version that supports it";
  }
  if (command.Is(commands::kProtected) && !session.MayUseProtected()) {
    return "ERR " +
           std::string(command.parent != nullptr ? command.parent->full_name : command.full_name) +
           " command not allowed. If the enable-debug-command option is set to \"local\", you can "
           "run it from a local connection, otherwise you need to set this option in the "
           "configuration file, and then restart the server.";
  }
  if (session.listens()) [[unlikely]] {
    const bool only_messages = session.resp_version() == 2 && !session.follows();
    if (only_messages && !command.Is(commands::kWhileSubscribed)) {
      return "ERR Can't execute '" + command.full_name +
             "': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this "
             "context";
    }
    if (session.follows() && (command.Is(commands::kWrite | commands::kReadOnly) ||
                              command.Is(commands::Special::kPublish))) {
      return "ERR Replica can't interact with the keyspace";
    }
  }
  if (session.in_transaction() && command.Is(commands::kNoMulti)) {
    return std::string(kNotInTransaction);
  }
  if (!unrestricted) [[unlikely]] {
    if (std::string refusal = RefusalByAcl(session, command, args); !refusal.empty()) {
      return refusal;
    }
  }
  if (command.Is(commands::kDenyOom) && max_memory() != 0 && !evictor_.enabled() &&
      !memory_.Take(max_memory(), 0)) {
    return std::string(kOutOfMemoryError);
  }
  if (command.Is(commands::kWrite) && !command.Is(commands::kScript) && node_->storage_failed()) {
    return std::string(kStorageFailedError);
  }
  return {};
}

// --- writes that were proposed and fail ---

void Executor::FailPass(Batch& batch, raft::ProposalError error) {
  const std::shared_ptr<HeldReply> held = std::move(batch.pass.held_reply);
  // It is answered if its wait has ended; the pass was for the requests behind it then.
  if (batch.wait.request == batch.pass.begin &&
      batch.requests[batch.pass.begin].state != RequestState::kAnswered) {
    // The push that was to serve it has failed as well.
    if (error == raft::ProposalError::kStorage && blocked_->WokeSpuriously(batch))
      return WaitAgain(batch);
    blocked_->CommandDone(batch, BlockedClients::Outcome::kFailed);
    // It was not proposed: a client that has waited waits on for the next leader.
    if (error == raft::ProposalError::kNotLeader && batch.wait.waited()) {
      batch.pass.next = batch.pass.begin;
      return Resume(batch);
    }
  }
  const bool by_storage = error == raft::ProposalError::kStorage ||
                          (error == raft::ProposalError::kUnknown && node_->storage_failed());
  batch.outcome.end = by_storage ? BatchEnd::kStorageError : BatchEnd::kProvedNothing;
  const bool by_leader_change = !by_storage && (error == raft::ProposalError::kNotLeader ||
                                                error == raft::ProposalError::kUnknown);
  if (by_leader_change) ExpireAgain(batch);
  std::string text(ProposalErrorText(error));
  if (gate_->removed()) {
    text = error == raft::ProposalError::kUnknown
               ? text + "; this node was removed from its cluster"
               : gate_->Error();
    batch.session().CloseAfterReply();
  }
  batch.outcome.times.sampled = false;  // its stages tell nothing
  for (size_t i = batch.pass.begin; i < batch.pass.next; ++i) {
    Request& request = batch.requests[i];
    if (request.suppressed) continue;
    if (request.state == RequestState::kAnswered) {
      batch.outcome.replies.append(batch.pass.side, request.side_begin,
                                   request.side_end - request.side_begin);
    } else {
      ReplyWriter(&batch.outcome.replies, request.resp_version).Error(text);
      stats_->Local().RecordError(text);
    }
  }
  if (held == nullptr || !held->IsOf(batch)) Complete(batch);
}

// A read has met expired keys, and their deletion was lost with a leader. It proposes the deletion again, because it
// would show them otherwise.
void Executor::ExpireAgain(Batch& batch) {
  constexpr int kFailuresMax = 5;
  if (batch.pass.removals.empty() || !batch.requests[batch.pass.next].expiry_proposed) return;
  Request& read = batch.requests[batch.pass.next];
  read.expiry_proposed = false;
  batch.pass.read_grant = ReadGrant::kNone;  // it waits until there is a leader
  if (++read.expiry_failures == kFailuresMax) batch.pass.reads_refused = true;
}

// Returns true if the command fits into one log record after `before` bytes of the same transaction. This is
// checked before a command enters the log, because every node must accept the record.
bool Executor::FitsRecord(size_t before, Args args) {
  return before + QueuedCommands::BytesOf(args) <= raft::kRecordBytesMax;
}

// --- reads, by what their connection asks for ---

// Returns true if the command reads the keyspace now.
bool Executor::ReadsState(const SessionState& session, const Command& command) const {
  if (!command.Is(commands::kTransaction)) {
    constexpr uint32_t kReads =
        commands::kReadOnly | commands::kReadsKeyspace | commands::kBlocking;
    return command.Is(kReads) && !session.in_transaction();
  }
  return command.Is(commands::Special::kWatch) ||
         (command.Is(commands::Special::kExec) && session.in_transaction() &&
          !session.transaction_refused() && !session.queue().has_write());
}

// All requests of a batch came before it runs: one moment at which this node's state was new enough
// serves them all. What the connection asks for may change within the batch.
bool Executor::ReadsMayRun(Batch& batch) const {
  if (batch.pass.read_grant >= ReadGrant::kQuorum) return true;
  if (node_->ReadAllowed()) {
    batch.pass.read_grant = ReadGrant::kLease;
    return true;
  }
  if (!WeakReadsMayRun(batch.session())) return false;
  batch.pass.read_grant = ReadGrant::kWeak;
  return true;
}

bool Executor::WeakReadsMayRun(const SessionState& session) const {
  constexpr int64_t kNsPerMs = 1'000'000;
  const commands::ReadConsistency asked = session.consistency();
  switch (asked.level) {
    case commands::ReadLevel::kLinearizable:
      return false;
    case commands::ReadLevel::kBounded:
      return node_->FreshWithin(asked.max_staleness_ms * kNsPerMs);
    case commands::ReadLevel::kAny:
      return true;
  }
  return false;
}

// Nobody could say in time how fresh this node's state is.
Executor::Step Executor::RefuseReads(Batch& batch, Request& request) {
  batch.outcome.end = BatchEnd::kProvedNothing;
  std::string_view why = node_->leader() == raft::kNoNode ? kNoLeaderError : kBehindError;
  if (batch.session().consistency().level == commands::ReadLevel::kBounded) {
    why = kStaleError;
    stats_->Local().Add(Counter::kStaleReadsRefused);
  }
  if (request.command->Is(commands::Special::kExec))
    batch.session().EndTransaction();  // as any EXEC does
  return Refuse(batch, request, why);
}

// --- the read-only mode ---

bool Executor::WouldWrite(const SessionState& session, const Command& command) {
  if (command.Is(commands::kScript)) return false;  // LogScript sees what writes
  if (command.Is(commands::kWrite)) return true;
  return command.Is(commands::Special::kExec) && session.in_transaction() &&
         !session.transaction_refused() && session.queue().has_write();
}

std::string_view Executor::WriteRefusal() const {
  return (no_writes_.load(std::memory_order_relaxed) & kReadOnly) != 0 ? kReadOnlyError
                                                                       : kFewReplicasError;
}

Executor::Step Executor::RefuseWrite(Batch& batch, Request& request) {
  if (!request.command->Is(commands::Special::kExec)) return Refuse(batch, request, WriteRefusal());
  batch.session().EndTransaction();
  return Refuse(batch, request,
                "EXECABORT Transaction discarded because of: " + std::string(WriteRefusal()));
}

// --- nodes that serve nobody ---

bool Executor::IsShutOut(const SessionState& session, const Command& command) const {
  return gate_->Refuses(command) || IsGuarded(session, command);
}

Executor::Step Executor::RefuseByGate(Batch& batch, Request& request) {
  SessionState& session = batch.session();
  std::string refusal = gate_->Error();
  if (request.command->Is(commands::Special::kExec)) {
    refusal.insert(0, "EXECABORT Transaction discarded because of: ");
    session.EndTransaction();
  }
  (void)EndWait(batch);  // of a WAIT that had begun before
  if (gate_->removed()) session.CloseAfterReply();
  return Refuse(batch, request, refusal);
}

// --- the circuit breaker ---

// An EXEC that fails anyway has an error of its own.
bool Executor::IsGuarded(const SessionState& session, const Command& command) {
  if (!IsOnKeyspace(command)) return false;
  return !command.Is(commands::Special::kExec) ||
         (session.in_transaction() && !session.transaction_refused());
}

void Executor::AskBreaker(Batch& batch) {
  Submission& submission = batch.submission;
  if (!batch.requests.on_keyspace() || submission.refused) return;
  const runtime::Priority level = batch.priority();
  if (std::exchange(submission.judged, false)) {  // its wait in the queue, once
    // A loop's iteration is short against any deadline.
    const net::Loop* loop = CurrentLoop();
    const int64_t now_ns = loop != nullptr ? loop->woke_ns() : SystemClock().MonotonicNs();
    if (now_ns - batch.submission.since_ns > breaker_->queue_deadline_ns(level)) {
      batch.outcome.end = BatchEnd::kQueuedTooLong;
    }
  }
  if (breaker_->all_closed()) [[likely]]
    return;
  if (!submission.probe && breaker_->IsOpen(level)) submission.refused = true;
}

// Inside MULTI as well: EXEC then finds that a command was refused, or is the one that is.
Executor::Step Executor::RefuseByBreaker(Batch& batch, Request& request) {
  SessionState& session = batch.session();
  breaker_->CountRefused(batch.priority());
  std::string refusal = Breaker::RefusalText(batch.priority());
  if (request.command->Is(commands::Special::kExec)) {
    refusal.insert(0, "EXECABORT Transaction discarded because of: ");
    session.EndTransaction();
  }
  return Refuse(batch, request, refusal);
}

bool Executor::MayReplicate(const Command& command, Args args, const QueuedCommands& queue) const {
  if (!CommandTable::ArityOk(command, args.size())) return false;  // it is refused at once
  if (command.Is(commands::Special::kExec)) {
    const auto& queued = queue.commands();
    return std::any_of(queued.begin(), queued.end(), [&](const QueuedCommands::Queued& each) {
      const std::vector<std::string_view> own(each.args.begin(), each.args.end());
      return MayReplicate(*each.command, own, queue);
    });
  }
  if (command.Is(commands::kScript)) {
    return command.Is(commands::kWrite) && args.size() > 2 &&
           (commands::FindScript(args, keyspace_->scripts()).flags & script::kNoWrites) == 0;
  }
  // SCRIPT LOAD and the like are writes here only.
  return command.Is(commands::kMayReplicate) ||
         (command.Is(commands::kWrite) && !command.Is(commands::kLogged));
}

}  // namespace kiwi::request
