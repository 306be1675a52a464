#include "request/batch_runner.h"

#include <algorithm>
#include <memory>
#include <optional>
#include <string>
#include <utility>

#include "base/check.h"
#include "base/clock.h"
#include "base/thresholds.h"
#include "base/trace.h"
#include "clients/pubsub/pubsub.h"
#include "commands/core/once_call.h"
#include "commands/scripting/function.h"
#include "engine/command_kind.h"
#include "engine/errors.h"
#include "engine/internal_write.h"
#include "engine/once.h"
#include "engine/thread_state.h"
#include "request/memory/write_estimate.h"
#include "request/request_path.h"
#include "request/stages/upload.h"

namespace kiwi::request {

using commands::Command;
using raft::ProposalError;

namespace {

// A worker ends a pass after this long, to give other batches a turn.
constexpr uint64_t kPassNsMax = 10'000'000;

// Many small replies add up, and none of their writers has reserved them.
bool ReserveReplies(PassOutcome& outcome) {
  return outcome.replies.size() <= resp::ReplyWriter::kUnreservedBytes ||
         outcome.memory.reservation.TryResize(outcome.replies.size());
}

// A pass ends at the first parts in `outcome.deferred`, which keeps `outcome.shared` in order.
bool IsPassFull(const Batch& batch, uint64_t begin_ticks) {
  return batch.outcome.reply_bytes() + batch.pass.log.side.size() > kPassReplyBytesMax ||
         batch.outcome.deferred.pending() || batch.outcome.deferred.parts() != 0 ||
         batch.session().closing() || batch.session().login.delayed() ||
         (engine::CurrentLoop() == nullptr && Ticks::ToNs(begin_ticks, Ticks::Now()) > kPassNsMax);
}

// Returns true if the pass's records belong to a blocking command, which is then alone in its pass.
bool LogsBlockingCommand(const Batch& batch) {
  return batch.wait.request == batch.pass.begin &&
         batch.requests[batch.pass.begin].state != RequestState::kAnswered;
}

// Returns true if the request may run in the same pass after an elided WATCH (batch.h). Such a
// request must not change any key before EXEC, so that TakeBackWatch can still rewind the pass.
bool MayFollowElidedWatch(const SessionState& session, const Request& request) {
  const Command* const command = request.command;
  return command != nullptr &&
         (session.multi.Queues(*command) || command->Is(commands::kTransaction) ||
          (command->Is(commands::kReadOnly) && !command->Is(commands::kBlocking)));
}

// Notes the command in its session: for CLIENT LIST, and whether its keys are tracked. The latter
// is decided once, because Decide consumes the CLIENT CACHING flag.
void NoteCommand(SessionState& session, Request& request) {
  const Command& command = *request.command;
  session.record->last_command.store(command.id, std::memory_order_relaxed);
  if (!session.tracking().on() || (command.Is(commands::kTransaction) && !request.is_exec()))
    return;
  if (!std::exchange(request.tracking_decided, true))
    request.tracked = session.tracking().Decide(command);
}

// Skips a read whose client has left, unless the call has begun. The client may have closed only
// its sending side, so the read gets an error, which keeps the later replies in their places.
std::optional<Step> SkipIfAbandoned(Batch& batch, Request& request) {
  if (!batch.session().abandoned()) [[likely]]
    return std::nullopt;
  if (!request.command->Is(commands::kReadOnly) || batch.detached || batch.next_blocks())
    return std::nullopt;
  return batch.Answer(request, [](resp::ReplyWriter& reply) {
    reply.Error(
        "TRYAGAIN the read was skipped, because the client closed its sending side while it waited "
        "in a queue. Keep the connection open until the last reply.");
  });
}

// Returns true if the pass must end before its next request gets what it needs.
bool MustEndPassFor(Step step, const Batch& batch) {
  // The request runs again once the elided WATCH is undone, so it must be rejected only then.
  if (step == Step::kReject || step == Step::kRejectVerbatim)
    return batch.session().multi.elided_watch.has_value();
  return step == Step::kEndPass || batch.has_pending_writes() ||
         (step >= Step::kAwaitEventAfterReplies && !batch.outcome.replies.empty());
}

// Call this when a pass's proposal has failed. If the pass was deleting expired keys for a read,
// lets the read propose that deletion again; otherwise the read would return the expired keys.
// Returns false if the read must be refused, because that has failed too often.
bool RetryExpiry(Batch& batch) {
  constexpr int kFailuresMax = 5;
  if (batch.pass.log.removals.empty()) return true;
  Request& read = batch.requests[batch.pass.next];
  if (!std::exchange(read.expiry_proposed, false)) return true;
  batch.pass.freshness.Grant(ReadGrant::kNone);
  return ++read.expiry_failures < kFailuresMax;
}

// Replaces the request's reply, which starts at `begin`, by `error`. Does nothing if `error` is
// empty or the command has failed.
void ReportIncompleteChange(Batch& batch, const Request& request, size_t begin,
                            std::string_view error) {
  std::string& replies = batch.outcome.replies;
  if (error.empty() || replies.size() == begin || replies[begin] == '-') return;
  replies.resize(begin);
  resp::ReplyWriter(&replies, request.resp_version).Error(error);
}

// Returns the state for the batch's next request.
commands::DetachedCall BeginDetachedCall(const Batch& batch) {
  // For a client that has only closed its sending side.
  constexpr int64_t kGraceNs = 2'000'000'000;
  const auto abandoned = [&batch] {
    const SessionState& session = batch.session();
    if (batch.WantsRetry() || !batch.requests[batch.pass.next].command->Is(commands::kReadOnly))
      return false;
    return session.closed() || session.record->killed() ||
           SystemClock().MonotonicNs() - batch.detached->since_ns > kGraceNs;
  };
  // The time of the earlier commands of a pipeline does not count.
  const bool first = batch.outcome.replies.empty();
  return {.since_ns = first ? batch.submission.since_ns : SystemClock().MonotonicNs(),
          .priority = batch.priority(),
          .reply_bytes_max = batch.session().ReplyBytesMax(),
          .abandoned = abandoned};
}

}  // namespace

// --- ClientBatch ---

void ClientBatch::Run() {
  if (!path_.dispatcher.OnDequeued(*this)) return;
  watched.NoteStarted();
  const engine::RunningAt level(priority());
  if (outcome.deferred.pending()) [[unlikely]] {
    return runner_.RunDeferredReply(*this);
  }
  if (submission.timed) outcome.times.dequeued = Ticks::Now();
  if (trace_id != nullptr) [[unlikely]] {
    outcome.times.dequeued = Ticks::Now();
    KIWI_TRACE(*trace_id, "executing the request thread={}",
               engine::CurrentLoop() == nullptr ? "worker" : "net-loop");
  }
  runner_.RunPass(*this);
  // Wake the receivers of push messages now, unless this thread is a net loop, which does so at the
  // end of its iteration.
  if (engine::CurrentLoop() == nullptr) connection::PushQueue::Wake();
}

void ClientBatch::ReadReady(raft::ReadProof proof) {
  pass.freshness.OnProof(proof);
  path_.dispatcher.Resume(*this);
}

void ClientBatch::ReadRefused() {
  pass.freshness.OnRefusal();
  path_.dispatcher.Resume(*this);
}

bool ClientBatch::sheddable() const {
  if (session().closed() || session().abandoned()) return Batch::sheddable();
  for (size_t i = pass.begin; i < pass.next; ++i) {
    if (path_.admission.WaitsAtOpenCircuit(session(), requests[i])) return false;
  }
  return Batch::sheddable();
}

void ClientBatch::Failed(raft::ProposalError error) {
  if (trace_id != nullptr) [[unlikely]]
    KIWI_TRACE(*trace_id, "write failed error=\"{}\"", engine::ProposalErrorText(error));
  runner_.OnFailed(*this, error);
}

// --- running a pass ---

void BatchRunner::RunPass(Batch& batch) {
  if (batch.pass.skipped) [[unlikely]]
    return ProposeAgain(batch);
  // A held request has no effect once its client has left, even if the circuit has closed since.
  if (std::exchange(batch.pass.held, false) && !batch.WantsRetry()) [[unlikely]] {
    batch.session().CloseAfterReply();
    batch.pass.next = batch.requests.size();
    return Complete(batch);
  }
  const uint64_t begin_ticks = batch.BeginPass(path_.admission.slots_version());
  if (batch.requests.empty()) [[unlikely]] {
    const Step step = path_.authorizer.LogInByCertificate(batch);
    return step == Step::kDone ? Complete(batch) : Wait(batch, step);
  }
  TraceScope trace(batch.trace_id);
  const engine::Transaction& transaction = batch.session().multi;
  size_t prefetched = batch.pass.next;
  while (!batch.finished()) {
    if (batch.pass.next == prefetched) prefetched = path_.reads.Prefetch(batch, prefetched);
    Request& request = batch.requests[batch.pass.next];
    if (path_.dispatcher.Holds(batch)) break;
    if (transaction.elided_watch && !MayFollowElidedWatch(batch.session(), request)) break;

    if (Step step = Execute(batch, request); step != Step::kDone) [[unlikely]] {
      if (step == Step::kBlocked) return;
      if (step == Step::kMoveToWorker) step = AskForWorker(batch, request);
      if (step == Step::kLastOfPass) ++batch.pass.next;
      if (MustEndPassFor(step, batch)) break;
      if (!Reject(batch, request, step)) return Wait(batch, step);
    }
    Advance(batch);
    if (batch.finished() || IsPassFull(batch, begin_ticks) || !ReserveReplies(batch.outcome)) break;
  }
  trace.End();  // Writing the log serves other batches too, so it is not traced.

  if (!batch.has_pending_writes()) return Complete(batch);
  // The requests after an elided WATCH have added no records, and none of their replies is sent.
  if (transaction.elided_watch) batch.RewindTo(batch.session().TakeBackElidedWatch());
  batch.MarkSlow(batch.record_bytes() > kFastBytes);
  Propose(batch);
  // On a net loop, do not write the log now. The loop writes it once per iteration, for all batches
  // together.
  if (engine::CurrentLoop() != nullptr) return;
  path_.dispatcher.workers_have_more() ? path_.node.WakeLog() : path_.node.Kick(MayBlock::kYes);
}

// The stages of a request. Each one lets the request go on, or returns what it needs.
Step BatchRunner::Execute(Batch& batch, Request& request) {
  SessionState& session = batch.session();
  request.resp_version = static_cast<uint8_t>(session.resp_version());
  request.db = session.db();

  if (const auto step = ContinueAdmitted(batch, request)) return *step;
  if (const auto step = path_.admission.Admit(batch, request)) return *step;
  if (const auto step = path_.lookups.Await(batch, request)) return *step;
  if (session.multi.Queues(*request.command)) return path_.transactions.Enqueue(batch, request);
  if (const auto step = SkipIfAbandoned(batch, request)) return *step;
  if (const auto step = path_.admission.AdmitToPass(batch, request)) return *step;
  NoteCommand(session, request);
  if (const auto step = path_.fetcher.Await(batch, request)) return *step;
  if (const auto step = path_.admission.AwaitFreshData(batch, request)) return *step;
  if (const auto step = path_.admission.Throttle(batch, request)) return *step;
  if (const auto step = path_.blocking.Await(batch, request)) return *step;
  return RunCommand(batch, request);
}

// Returns kMoveToWorker, unless the circuit breaker forbids that wait.
Step BatchRunner::AskForWorker(Batch& batch, const Request& request) {
  const bool asks = engine::CurrentLoop() != nullptr && engine::IsOnKeyspace(*request.command) &&
                    !batch.next_has_blocked();
  if (asks && !path_.breaker.Admit(Circuit::kWorkers, batch.priority(), batch.watched))
    return path_.admission.AtOpenCircuit(batch, Circuit::kWorkers);
  batch.pass.needs_worker = true;
  batch.submission.refused = false;
  return Step::kMoveToWorker;
}

// Answers the request and returns true if `step` is a rejection.
bool BatchRunner::Reject(Batch& batch, Request& request, Step step) {
  if (step != Step::kReject && step != Step::kRejectVerbatim) return false;
  const std::string error = std::exchange(batch.need.error, {});
  if (path_.admission.ClosesInstead(batch, request, error)) {
    path_.recorder.RejectByClosing(batch, request, error);
  } else if (step == Step::kReject) {
    path_.recorder.Reject(batch, request, error);
  } else {
    path_.recorder.RejectVerbatim(batch, request, error);
  }
  return true;
}

// Begins the wait that a stage has asked for, and hands the batch on.
void BatchRunner::Wait(Batch& batch, Step step) {
  KIWI_DCHECK(!batch.has_pending_writes(), "a pass must not wait while it has pending writes");
  switch (step) {
    case Step::kMoveToWorker:
      path_.memory.Release(batch);
      return path_.dispatcher.Resume(batch);
    case Step::kAwaitUsers:
      batch.pass.freshness.BeginAwaitingUsers();
      [[fallthrough]];
    case Step::kAwaitRead:
      if (batch.trace_id != nullptr)
        KIWI_TRACE(*batch.trace_id, "waiting until this node's data are fresh enough");
      return FailsFast(batch, batch.pass.next) ? batch.ReadRefused() : path_.node.AwaitRead(&batch);
    case Step::kRetryLater: {
      uint16_t& retries = batch.requests[batch.pass.next].retries;
      if (retries < UINT16_MAX) ++retries;
      path_.memory.Release(batch);
      return path_.parked.Add(batch, {{}, path_.node.runtime().After(batch.need.pause)});
    }
    default:
      return path_.parked.Add(batch, std::exchange(batch.need.begin_event, nullptr)());
  }
}

// Continues a request that was admitted before it waited. A blocked client goes through admission
// again only when one of its keys has an element, or when this node has stopped serving.
inline std::optional<Step> BatchRunner::ContinueAdmitted(Batch& batch, Request& request) {
  if (batch.IsUploaded(batch.pass.next)) return FinishUpload(batch, request);
  const bool still_blocked =
      batch.next_blocks() && (batch.wait.end() != WaitEnd::kNone ||
                              (batch.wait.waited() && path_.admission.Serves(batch)));
  return still_blocked ? path_.blocking.Await(batch, request) : std::nullopt;
}

// The last stage answers the command or logs it. MIGRATE is not logged as a write: it runs on this
// node, and logs its deletions itself.
inline Step BatchRunner::RunCommand(Batch& batch, Request& request) {
  const Command& command = *request.command;
  if (command.Is(commands::kTransaction)) return path_.transactions.Execute(batch, request);
  if (command.Is(commands::kScript)) return path_.scripts.Execute(batch, request);
  if (command.Is(commands::Special::kOnce)) return ExecuteOnce(batch, request);
  if (command.spec->detached) [[unlikely]]
    return ExecuteDetached(batch, request);
  if (commands::ChangesFunctions(command) && IsSharded()) [[unlikely]]
    return engine::CurrentLoop() != nullptr ? Step::kMoveToWorker : ExecuteLocally(batch, request);
  if (command.Is(commands::kWrite) && !command.Is(commands::Special::kMigrate)) {
    return ExecuteWrite(batch, request);
  }
  if (command.Is(commands::kReadOnly)) return path_.reads.Execute(batch, request);
  if (command.Is(commands::Special::kPublish) && path_.admission.LogsMessages(batch)) {
    if (const std::optional<Step> step = path_.admission.AdmitMessage(batch)) return *step;
    return ExecuteWrite(batch, request);
  }
  return ExecuteLocally(batch, request);
}

Step BatchRunner::ExecuteDetached(Batch& batch, Request& request) {
  if (engine::CurrentLoop() != nullptr || batch.has_pending_writes()) return Step::kMoveToWorker;
  if (!batch.detached && batch.NeedsMemory(request)) {
    if (const auto step = path_.memory.Reserve(batch, request).StepFor(batch, /*deny_oom=*/true))
      return *step;
  }
  if (!batch.detached) batch.detached = BeginDetachedCall(batch);
  const Step step = ExecuteLocally(batch, request);
  if (step != Step::kAwaitEvent) path_.memory.Release(batch);  // The call's own writes are applied.
  // The shards' leaders may have shown writes that are newer than the batch's proof of freshness.
  if (step == Step::kDone && IsSharded()) batch.pass.freshness.Grant(ReadGrant::kNone);
  return step;
}

// Adds a write to the pass's records, unless it changes nothing, is too large, or exceeds
// maxmemory.
Step BatchRunner::ExecuteWrite(Batch& batch, Request& request) {
  // As in Redis, a full server refuses a write even if it would change nothing.
  const bool needs_memory = batch.NeedsMemory(request);
  if (request.command->spec->no_op.answer != nullptr &&
      !(needs_memory && path_.memory.Exceeded())) {
    if (const std::optional<Step> step = path_.reads.AnswerNoOpWrite(batch, request)) return *step;
  }
  if (const std::optional<Step> step = path_.admission.AdmitSize(batch, request, 0)) return *step;
  if (const std::optional<Step> step = path_.admission.AdmitToLog(batch)) return *step;
  if (needs_memory || !request.command->Is(commands::kBlocking) ||
      GrowsAboveMaxmemory(*request.command)) {
    const MemoryVerdict memory = needs_memory ? path_.memory.Reserve(batch, request)
                                              : path_.memory.ReserveExempt(batch, request);
    if (const std::optional<Step> step = memory.StepFor(batch, needs_memory)) return *step;
  }
  if (const std::optional<Step> step = BeginUpload(batch, request)) return *step;
  return batch.LogWrite(request);
}

// Prepares to log the request's large arguments in pieces (upload.h). Returns nullopt if it has
// none.
std::optional<Step> BatchRunner::BeginUpload(Batch& batch, const Request& request) {
  if (batch.requests.bytes_held() < kUploadBytesMin) return std::nullopt;
  const std::shared_ptr<LargeArgs> large = LargeArgs::Of(*request.command, batch.ArgsOf(request));
  if (large == nullptr) return std::nullopt;
  return batch.AwaitAfterReplies([this, &batch, large] {
    large->keeps_input = path_.recorder.monitored();
    batch.large_args = large;
    batch.large_request = batch.pass.next;
    return Event{Upload::Begin(path_.node, path_.memory.budget(), batch)};
  });
}

// Continues a write whose upload has ended.
Step BatchRunner::FinishUpload(Batch& batch, Request& request) {
  const LargeArgs& large = *batch.large_args;
  if (!large.error.empty()) return batch.Reject(large.error);
  request.logged_args = large.logged;
  batch.MarkSlow();
  return batch.LogWrite(request);
}

// Logs a ONCE call. Even a retry or a write that changes nothing is logged, because only the
// applier can tell whether the receipt of an earlier attempt exists at that log position.
Step BatchRunner::ExecuteOnce(Batch& batch, Request& request) {
  const commands::Args args = batch.ArgsOf(request);
  if (const std::string error = commands::OnceError(args); !error.empty())
    return batch.Reject(error);
  if (const std::optional<Step> step = path_.admission.AdmitSize(batch, request, 0)) return *step;
  if (const std::optional<Step> step = path_.admission.AdmitToLog(batch)) return *step;
  const MemoryVerdict memory = path_.memory.Reserve(batch, request);
  if (memory.wait) return *memory.wait;

  const commands::Args inner = args.subspan(commands::kOnceArgs);
  commands::LoggedOnce logged{.resp_version = request.resp_version};
  if (memory.refused()) {
    logged.refusal = batch.requests.Keep(memory.error());
  } else if (commands::CommandTable::Get().Find(inner)->Is(commands::kScript)) {
    if (const std::optional<Step> step = path_.scripts.PrepareInner(batch, request, inner))
      return *step;
    logged.inner = request.logged_args;
  } else {
    logged.inner = inner;
  }
  logged.fingerprint = batch.requests.Keep(commands::OnceFingerprint(inner, request.resp_version));
  request.logged_args = commands::LoggedOnceArgs(args, logged);
  return batch.LogWrite(request);
}

// Runs a command such as ACL SETUSER or MIGRATE, whose handler may propose writes itself.
Step BatchRunner::ExecuteLocally(Batch& batch, Request& request) {
  SessionState& session = batch.session();
  const auto recheck = [&] {
    const Command& command = *request.command;
    const commands::Args args = batch.ArgsOf(request);
    std::string error = path_.authorizer.Recheck(session, command, args, request.db);
    if (const auto check = command.spec->indirect_denial; check != nullptr && error.empty())
      error = check({path_.server, session.user().permissions, command, args, request.db});
    return error;
  };
  // MIGRATE writes only after the target has the keys, when it is too late to refuse.
  const auto refusal = [&] {
    return request.command->Is(commands::Special::kMigrate) ? "" : path_.admission.ChangeError();
  };
  engine::ClientWriteScope client(session, recheck, refusal, path_.server.shared);
  const size_t begin = batch.outcome.replies.size();
  const Step step = path_.reads.Execute(batch, request);
  if (client.outcome_unknown() && !session.reports_unknown()) {
    batch.outcome.replies.resize(begin);
    session.CloseAfterReply();
  } else if (client.made_shared_change()) [[unlikely]] {
    ReportIncompleteChange(batch, request, begin, client.incomplete());
  }
  if (step == Step::kDone && session.login.provisional()) path_.authorizer.ConfirmLogin(batch);
  return step;
}

bool BatchRunner::IsSharded() const {
  return path_.server.shared != nullptr && path_.server.shared->active();
}

void BatchRunner::Advance(Batch& batch) {
  if (batch.next_blocks() || batch.wait.awaited_replicas) path_.blocking.EndWait(batch);
  batch.detached.reset();
  batch.pass.memory.LeaveQueue();
  ++batch.pass.next;
}

void BatchRunner::RunDeferredReply(Batch& batch) {
  PassOutcome& outcome = batch.outcome;
  if (batch.session().closed()) {
    // Drop the unsent reply parts here, on a worker. Dropping them takes locks, and a net loop must
    // not wait for those.
    outcome.deferred = commands::DeferredReply(MayBlock::kYes);
  } else {
    batch.pass.timer.Restart();
    KIWI_CHECK(path_.reads.WriteDeferred(outcome.deferred, outcome, kPassReplyBytesMax),
               "a read at a log position cannot be repeated");
    outcome.processor_ns += batch.pass.timer.LapNs();
  }
  Complete(batch);
}

void BatchRunner::RunWoken(Batch& batch, Batch* cause) {
  // If the connection is closed or CLIENT PAUSE is active, hand the batch to the dispatcher. An
  // ordinary pass then decides whether the client keeps waiting.
  if (batch.session().closed() || path_.dispatcher.paused()) return path_.dispatcher.Resume(batch);
  batch.BeginPass(path_.admission.slots_version());
  batch.session().SetBlocked(false);
  path_.queue_users.Note(batch.session().user().name);  // The wait may have taken hours.
  Request& request = batch.requests[batch.pass.next];
  const std::optional<Step> refusal = path_.admission.Admit(batch, request);
  const Step step = refusal ? *refusal : ExecuteWrite(batch, request);
  if (Reject(batch, request, step)) {
    Advance(batch);
    return Complete(batch);
  }
  // An ordinary pass does all waiting: for a frozen slot, a leader, memory or locks.
  if (step != Step::kLastOfPass) return path_.dispatcher.Resume(batch);
  ++batch.pass.next;

  if (cause != nullptr) {
    if (cause->pass.held_reply == nullptr) {
      cause->pass.held_reply.reset(cause, [this](Batch* held) { Complete(*held); });
    }
    batch.pass.held_reply = cause->pass.held_reply;
  }
  ProposeFromApplier(batch);
}

// --- proposing, and the end of a pass ---

void BatchRunner::Propose(Batch& batch) {
  batch.SealRecords();
  const net::Loop* const loop =
      engine::CurrentLoop();  // The start of its iteration is precise enough.
  const int64_t woke_ns = loop != nullptr ? loop->woke_ns() : 0;
  batch.watched.BeginWait(Circuit::kLog, woke_ns != 0 ? woke_ns : SystemClock().MonotonicNs());
  FailsFast(batch, batch.pass.begin) ? batch.Failed(raft::ProposalError::kNotLeader)
                                     : path_.node.Propose(&batch);
}

// A blocking command always waits for a leader, or a worker would spin.
bool BatchRunner::FailsFast(const Batch& batch, size_t index) const {
  if (!path_.node.driver().fails_fast() || batch.requests.empty()) [[likely]]
    return false;
  const Request& request = batch.requests[index];
  return request.command == nullptr || !request.command->Is(commands::kBlocking) ||
         !request.command->spec->blocking->timeout_ms(batch.ArgsOf(request));
}

void BatchRunner::ProposeFromApplier(Batch& batch) {
  net::Loop& home = batch.session().loop();
  const net::LoopHold hold(home);
  Propose(batch);
  home.Wake();  // Wake the session's loop, which writes the log at the end of its iteration.
}

void BatchRunner::OnApplied(Batch& batch) {
  KIWI_DCHECK(batch.pass.applied.next == batch.pass.next + batch.pass.log.removals.size(),
              "a pass is answered only after all its records are applied");
  if (!batch.pass.applied.found_nothing) return CompleteUnlessHeld(batch);
  batch.pass.held_reply.reset();
  path_.memory.Release(batch);
  --batch.pass.next;
  path_.blocked.Add(batch);
}

void BatchRunner::OnSkipped(Batch& batch, uint64_t user_digest) {
  batch.BeginRecords(user_digest);
  ProposeAgain(batch);
}

// Proposes the records of a pass again, after a failed raft::Guard made all nodes skip them. The
// pass cannot be split, because some of its requests have already changed the session. So if one
// request must wait for a slot handover, the whole pass waits.
void BatchRunner::ProposeAgain(Batch& batch) {
  Pass& pass = batch.pass;
  pass.slots_version = path_.admission.slots_version();
  pass.skipped = false;
  if (MustAwaitSlots(batch)) {
    // Restart a blocking command instead of parking it here. Parking it would delay the reply to
    // the client whose write woke it.
    if (LogsBlockingCommand(batch)) return RunAgain(batch);
    pass.skipped = true;
    return path_.parked.Add(batch, path_.admission.BeginSlotWait(batch));
  }

  // Propose the raft::Guard even if every write is rejected. The batch must still go through the
  // applier, which puts the replies in request order.
  batch.BeginRecords(pass.log.user_digest);
  for (size_t i = pass.begin; i < pass.next; ++i) {
    Request& request = batch.requests[i];
    if (request.state == RequestState::kAnswered) continue;
    if (!RejectIfRevoked(batch, request)) {
      LogAgain(batch, request);
    } else if (batch.wait.request == i) {
      path_.blocking.EndWait(batch);
    } else if (batch.IsUploaded(i)) {
      Upload::DropAll(path_.node, *batch.large_args);
    }
  }
  batch.AppendRemovals();
  ProposeFromApplier(batch);
}

bool BatchRunner::MustAwaitSlots(const Batch& batch) const {
  for (size_t i = batch.pass.begin; i < batch.pass.next; ++i) {
    const Request& request = batch.requests[i];
    if (request.state != RequestState::kAnswered &&
        path_.admission.RecheckSlots(batch, request).wait == Placement::Wait::kHandover) {
      return true;
    }
  }
  return false;
}

// Rechecks a request from a skipped pass. Rejects it and returns true if its ACL user has lost the
// permission or its slot has moved to another shard. If the slot was frozen after MustAwaitSlots
// checked it, the request is not rejected, and the pass is skipped once more.
bool BatchRunner::RejectIfRevoked(Batch& batch, Request& request) {
  const std::string denied = path_.authorizer.Recheck(batch.session(), *request.command,
                                                      batch.ArgsOf(request), request.db);
  if (!denied.empty()) {
    path_.recorder.Reject(batch, request, denied);
    return true;
  }
  const std::string moved = path_.admission.RecheckSlots(batch, request).error;
  if (!moved.empty()) path_.recorder.RejectVerbatim(batch, request, moved);
  return !moved.empty();
}

// Repeats the pass of a blocking command whose record has had no effect.
void BatchRunner::RunAgain(Batch& batch) {
  batch.pass.held_reply.reset();
  path_.memory.Release(batch);
  batch.pass.next = batch.pass.begin;
  path_.dispatcher.Resume(batch);
}

void BatchRunner::LogAgain(Batch& batch, Request& request) {
  if (request.state == RequestState::kExec) {
    path_.authorizer.RecheckQueued(batch.session(), request.transaction->queue, request.db);
    path_.transactions.LogAgain(batch, request);
  } else if (request.state == RequestState::kWrite) {
    std::vector<std::string_view>& logged = request.logged_args;
    const size_t at = request.command->Is(commands::Special::kOnce) ? commands::kLoggedOnceArgs : 0;
    if (at < logged.size() && logged[at] == commands::kLoggedScript) {
      logged[at + 1] =
          batch.requests.Keep(commands::WithLoggedUser(logged[at + 1], batch.session().user()));
    }
    batch.AppendWrite(request);
  }
}

void BatchRunner::OnFailed(Batch& batch, ProposalError error) {
  Pass& pass = batch.pass;
  const bool unknown = error == ProposalError::kUnknown;
  const bool by_storage =
      error == ProposalError::kStorage || (unknown && path_.node.storage_failed());
  batch.watched.CancelLogWait(by_storage);
  if (LogsBlockingCommand(batch)) {
    path_.blocking.EndWait(batch);
    // The command never reached the log, so the client stays blocked until there is a new leader.
    if (error == ProposalError::kNotLeader && batch.wait.waited()) return RunAgain(batch);
  }

  batch.outcome.times.sampled = false;
  const bool read_fails = !RetryExpiry(batch);

  // The node did not retry the write, because the client has disconnected. Close the session, so
  // that the client's later writes do not run either.
  if (error == ProposalError::kNotLeader && !batch.WantsRetry()) batch.session().CloseAfterReply();
  std::string text(error == ProposalError::kShed
                       ? path_.breaker.Refuse(Circuit::kLog, batch.priority())
                       : std::string(engine::ProposalErrorText(error)));
  if (path_.gate.fenced()) {
    text = unknown ? text + "; this node is fenced from its cluster" : path_.gate.Error();
    batch.session().CloseAfterReply();
  }
  path_.recorder.NoteFailedPass(batch, text, unknown);
  for (size_t i = pass.begin; i < pass.next; ++i) {
    const Request& request = batch.requests[i];
    if (request.state == RequestState::kAnswered) {
      batch.AppendEarlyReply(request);
    } else if (unknown ? !batch.session().reports_unknown()
                       : path_.admission.ClosesInstead(batch, request, text)) {
      // Close the connection instead of replying. Clients take an error as proof that nothing
      // happened, but treat a broken connection as an unknown outcome.
      path_.recorder.counters().RecordError(text);
      batch.session().CloseAfterReply();
      return CompleteUnlessHeld(batch);
    } else if (!request.suppressed) {
      resp::ReplyWriter(&batch.outcome.replies, request.resp_version).Error(text);
      if (error == ProposalError::kShed || error == ProposalError::kOutOfMemory)
        batch.session().login.CountRefusal();
      path_.recorder.counters().RecordError(text);
    }
  }
  // The failed pass may have been only a barrier, logged so that the next request could wait for
  // memory. Reject that request, because its write would fail in the same way. If the outcome is
  // unknown, as after a leader change, let the request try again instead.
  if ((pass.memory.awaited() && !unknown) || read_fails) {
    batch.DropRecords();
    Reject(batch, batch.requests[pass.next],
           batch.RejectVerbatim(unknown ? engine::kNoLeaderError : std::string_view(text)));
    Advance(batch);
  }
  CompleteUnlessHeld(batch);
}

// Returns the batch to its session, unless its reply must wait for blocked clients that it woke
// (Pass::held_reply). If this batch is itself a woken client's, `held` is released only after
// Complete, so that the woken client is answered before the writer that woke it.
void BatchRunner::CompleteUnlessHeld(Batch& batch) {
  const std::shared_ptr<Batch> held = std::move(batch.pass.held_reply);
  if (held.get() != &batch) Complete(batch);
}

// Makes the replies of the pass wait until the other nodes have answered its commands and count its
// subscriptions. Returns true if that has transferred ownership of `batch`.
bool BatchRunner::AwaitPeers(Batch& batch) {
  auto& holds = batch.session().reply_holds();
  if (batch.session().subscriptions().TakeChanged() && path_.peers.any()) [[unlikely]] {
    path_.pubsub.TellChangesNow();
    holds.push_back(path_.peers.CallAll(peers::kPing).ended);
  }
  while (!holds.empty()) {
    runtime::Future<Status> hold = std::move(holds.back());
    holds.pop_back();
    if (hold.ready()) continue;
    hold.OnReady([this, &batch](const Status&) { Complete(batch); });
    return true;
  }
  return false;
}

void BatchRunner::Complete(Batch& batch) {
  PassOutcome& outcome = batch.outcome;
  path_.memory.Release(batch);
  if (AwaitPeers(batch)) return;
  if (outcome.memory.refused) [[unlikely]] {
    batch.session().NoteExceeded(ClientLimit::kContainer);
  } else if (outcome.deferred.pending()) {
    batch.pass.needs_worker = true;
    // Once a full portion of the deferred reply is ready, return to the session, which sends it and
    // resubmits the batch for the next portion. Until then, a worker keeps writing.
    const bool portion_full =
        outcome.deferred.begun() && outcome.replies.size() >= kPassReplyBytesMax;
    if (!portion_full) return path_.dispatcher.Resume(batch);
  } else if (outcome.deferred.parts() != 0) {
    outcome.deferred.TakeShared(&outcome.shared);
  }
  if (outcome.times.sampled) outcome.times.completed = Ticks::Now();
  net::Loop& home = batch.session().loop();
  if (&home == engine::CurrentLoop()) {
    LoopState::Of(home).Return(batch.on_return());
  } else {
    home.Post(&batch.on_return());
  }
}

bool BatchRunner::MayReplicate(const Batch& batch) const {
  if (batch.requests.empty()) return false;
  const Request& request = batch.requests[batch.pass.next];
  if (request.is_exec() && !batch.session().multi.can_exec()) return false;
  return request.command != nullptr &&
         MayReplicate(*request.command, batch.ArgsOf(request), batch.session().multi.queue);
}

bool BatchRunner::MayReplicate(const Command& command, commands::Args args,
                               const engine::QueuedCommands& queue) const {
  if (!commands::CommandTable::ArityOk(command, args.size())) return false;
  if (command.Is(commands::Special::kExec)) {
    return std::ranges::any_of(queue.commands(), [&](const engine::QueuedCommands::Queued& queued) {
      return MayReplicate(*queued.command, queued.args, queue);
    });
  }
  if (command.Is(commands::kScript)) return path_.scripts.MayWrite(command, args);
  // SCRIPT LOAD and similar commands are logged, but Redis does not count them as writes.
  return command.Is(commands::kMayReplicate) || engine::IsDataWrite(command);
}

}  // namespace kiwi::request
