#include "request/execute/executor.h"

#include <algorithm>
#include <array>
#include <utility>

#include "base/log.h"
#include "base/random.h"
#include "commands/core/args.h"
#include "commands/core/deferred_reply.h"
#include "commands/views/server_view.h"
#include "pubsub/keyspace_events.h"
#include "pubsub/monitors.h"
#include "request/admission/client_gate.h"
#include "request/admission/dispatcher.h"
#include "request/admission/redirect.h"
#include "request/blocking/blocked_clients.h"
#include "request/execute/large_args.h"
#include "request/execute/small_values.h"
#include "request/execute/upcoming_keys.h"
#include "request/session/session_state.h"

namespace kiwi::request {

using commands::Args;
using commands::Command;
using commands::CommandTable;
using keyspace::AccessContext;
using keyspace::LockMode;
using keyspace::StripeLock;
using protocol::ReplyWriter;

namespace {

thread_local net::Loop* t_loop = nullptr;
thread_local uint64_t t_loop_since = 0;  // Ticks: the end of the loop's iteration began
thread_local bool t_holds_stripes = false;
thread_local Random t_random{EntropySeed()};

// After so many tries in steps, a read holds its stripes throughout, because too much changes meanwhile.
constexpr int kTriesInSteps = 2;

}  // namespace

Executor::Executor(keyspace::Keyspace* keyspace, raft::Node* node, commands::ServerView* server,
                   Stats* stats)
    : keyspace_(keyspace),
      node_(node),
      server_(server),
      stats_(stats),
      clock_(&node->running_clock()),
      memory_(keyspace),
      evictor_(keyspace, node, &memory_) {
  BeginCountingScriptCalls();
}

HeldReply::~HeldReply() { executor_->Complete(*batch_); }

Executor::~Executor() { EndCountingScriptCalls(); }

void Executor::SetCurrentLoop(net::Loop* loop, uint64_t since) {
  t_loop = loop;
  t_loop_since = since;
}
net::Loop* Executor::CurrentLoop() { return t_loop; }
// Workers may run the reads that are not fast then, beside the loop.
bool Executor::LoopIsLate() {
  constexpr uint64_t kLateNs = 150'000;
  return Ticks::ToNs(t_loop_since, Ticks::Now()) > kLateNs;
}
bool Executor::HoldsStripes() { return t_holds_stripes; }
Executor::HoldingStripes::HoldingStripes() : before_(std::exchange(t_holds_stripes, true)) {}
Executor::HoldingStripes::~HoldingStripes() { t_holds_stripes = before_; }
MayBlock Executor::ThreadMayBlock() {
  return t_loop == nullptr && !t_holds_stripes ? MayBlock::kYes : MayBlock::kNo;
}

bool Executor::SharesLap(const Batch& batch, size_t request, size_t end) const {
  constexpr int64_t kSlowNsMin = 1'000'000;  // below, the slow log wants the time of each call
  if (request + 1 >= end ||
      batch.requests[request + 1].command != batch.requests[request].command) {
    return false;
  }
  const auto is_fast = [&](const Request& call) {
    return IsFast(*call.command, batch.ArgsOf(call));
  };
  return is_fast(batch.requests[request]) && is_fast(batch.requests[request + 1]) &&
         slow_ns_.load(std::memory_order_relaxed) >= kSlowNsMin;
}

void Executor::CountLap(Batch& batch, uint64_t ns) {
  const Pass::Lap lap = std::exchange(batch.pass.lap, {});
  StatsBlock& stats = stats_->Local();
  stats.Record(lap.command->id, ns / lap.calls, lap.calls);
  stats.Add(Counter::kCommandsProcessed, lap.calls);
  if (lap.lookups.hits != 0) stats.Add(Counter::kKeyspaceHits, lap.lookups.hits);
  if (lap.lookups.misses != 0) stats.Add(Counter::kKeyspaceMisses, lap.lookups.misses);
}

void Executor::Record(const Command& command, Batch& batch, Args args, std::string_view reply,
                      bool more) {
  constexpr uint32_t kCallsPerLap = 16;
  if (!reply.empty() && reply.front() == '-') [[unlikely]] {
    StatsBlock& stats = stats_->Local();
    stats.RecordFailed(command.id);
    const std::string_view error = reply.substr(1, reply.find('\r') - 1);
    if (!PassesErrorOn(command, error)) stats.RecordError(error);
  }
  if (batch.pass.lap.command != &command) EndLap(batch);
  batch.pass.lap.command = &command;
  if (++batch.pass.lap.calls < kCallsPerLap && more) return;
  const uint64_t elapsed_ns = batch.pass.timer.LapNs();
  KIWI_LOG(kTrace, "command executed command={} calls={} us={} client={}", command.full_name,
           batch.pass.lap.calls, elapsed_ns / 1000, batch.session().address());
  CountLap(batch, elapsed_ns);
  if (static_cast<int64_t>(elapsed_ns) >= slow_ns_.load(std::memory_order_relaxed)) [[unlikely]] {
    on_slow_(command, batch.session(), args, static_cast<int64_t>(elapsed_ns));
  }
}

// Counts the calls of a lap whose next call did not take place: it was refused, or waits.
void Executor::EndLap(Batch& batch) {
  if (batch.pass.lap.calls != 0) [[unlikely]]
    CountLap(batch, 0);
}

void Executor::TellMonitors(const Command& command, const SessionState& session, Args args) {
  if (monitors_->any() && args[0] != commands::kLoggedScript) [[unlikely]] {
    monitors_->Tell(command, args, session.db(), session.address());
  }
}

void Executor::RunPass(Batch& batch) {
  const uint64_t begin = batch.BeginPass();
  TraceScope trace(batch.trace_id);
  size_t prefetched = batch.pass.next;
  while (!batch.finished()) {
    if (batch.pass.next == prefetched) prefetched = PrefetchReads(batch, prefetched);
    Request& request = batch.requests[batch.pass.next];
    if (batch.pass.serves_waiters && MayNoticeElements(request, batch.ArgsOf(request))) [[unlikely]]
      break;
    const Step step = Execute(batch, request);
    if (step == Step::kAwaitRead) {
      if (batch.trace_id != nullptr) [[unlikely]]
        KIWI_TRACE(*batch.trace_id, "waiting until this node's data are fresh enough");
      return node_->AwaitRead(&batch);
    }
    if (step == Step::kAwaitReplicas) return AwaitReplicas(batch);
    if (step == Step::kUpload) return upload_(batch);
    if (step == Step::kHandOver) return Resume(batch);
    if (step == Step::kBlocked) return;
    if (step == Step::kEndPass) break;
    if (batch.wait.request == batch.pass.next) [[unlikely]]
      LeaveQueue(batch);
    ++batch.pass.next;
    batch.pass.serves_waiters =
        batch.pass.serves_waiters ||
        (!blocked_->empty() && !batch.finished() && ServesWaiters(request, batch.ArgsOf(request)));
    if (batch.outcome.replies.size() + batch.pass.side.size() > kMaxPassReplyBytes) break;
    if (batch.outcome.deferred.pending() || batch.session().closing()) break;
    if (t_loop == nullptr && Ticks::ToNs(begin, Ticks::Now()) > kMaxPassNs) break;
  }
  trace.End();  // what follows concerns others as well
  if (!batch.has_pending_writes()) return Complete(batch);
  batch.pass.slow = batch.pass.slow || batch.pass.encoded.size() > kFastBytes;
  blocked_->empty() ? node_->Propose(&batch) : ProposeWithWaiters(batch);
  // A loop kicks once, after all batches of its iteration.
  if (t_loop != nullptr) return;
  dispatcher_->workers_have_more() ? node_->WakeLog() : node_->Kick(MayBlock::kYes);
}

void Executor::Complete(Batch& batch) {
  EndLap(batch);
  if (!batch.pass.reservation.empty()) ReleaseMemory(batch);
  if (batch.outcome.deferred.pending()) [[unlikely]] {
    batch.pass.needs_worker = true;
    // Send this portion first; the session submits the batch again for the rest.
    const bool enough =
        batch.outcome.deferred.begun() && batch.outcome.replies.size() >= kMaxPassReplyBytes;
    if (!enough) return Resume(batch);
  }
  if (batch.outcome.times.sampled) batch.outcome.times.completed = Ticks::Now();
  net::Loop& home = batch.session().loop();
  if (&home == t_loop) {
    batch.RunOnLoop();
  } else {
    home.Post(&batch);
  }
}

bool Executor::RunDeferredReply(commands::DeferredReply& deferred, std::string* replies,
                                size_t enough) {
  if (!deferred.pending()) return true;
  server_->debug->BeforeDeferredReply();
  return deferred.Run(replies, enough);
}

void Executor::RunDeferredReply(Batch& batch) {
  if (batch.session().closed()) {  // dropped here, because it takes locks
    batch.outcome.deferred = commands::DeferredReply(MayBlock::kYes);
  } else {
    KIWI_CHECK(RunDeferredReply(batch.outcome.deferred, &batch.outcome.replies, kMaxPassReplyBytes),
               "a read at a log position cannot run anew");
  }
  Complete(batch);
}

std::string* Executor::ReplyTarget(Batch& batch) {
  return batch.has_pending_writes() ? &batch.pass.side : &batch.outcome.replies;
}

// Runs write(reply) where the reply of this request belongs, and marks it answered.
void Executor::Answer(Batch& batch, Request& request, FunctionRef<void(ReplyWriter&)> write) {
  std::string* const target = ReplyTarget(batch);
  const size_t begin = target->size();
  const size_t parts = batch.outcome.deferred.parts();
  ReplyWriter reply(target, request.resp_version);
  write(reply);
  MarkAnswered(batch, request, target, begin);
  if (request.suppressed) batch.outcome.deferred.TakeBack(parts);
}

// The reply was written to the end of `target`, from `begin` on.
void Executor::MarkAnswered(Batch& batch, Request& request, std::string* target, size_t begin) {
  const SessionState::ReplyGate gate = batch.session().TakeReplyGate();
  const bool is_message =
      request.command != nullptr && request.command->Is(commands::Special::kSubscribe);
  request.suppressed =
      request.suppressed || (gate == SessionState::ReplyGate::kDrop && !is_message);
  if (request.suppressed) target->resize(begin);
  request.state = RequestState::kAnswered;
  request.side_begin = static_cast<uint32_t>(target == &batch.pass.side ? begin : 0);
  request.side_end = static_cast<uint32_t>(target == &batch.pass.side ? target->size() : 0);
}

Executor::Step Executor::Refuse(Batch& batch, Request& request, std::string_view refusal) {
  const Command& command = *request.command;
  if (!command.Is(commands::Special::kExec)) {
    batch.session().NoteRefused();
  }
  stats_->Local().RecordRejected(command.id);
  stats_->Local().RecordError(refusal);
  Answer(batch, request, [&](ReplyWriter& reply) { reply.Error(refusal); });
  return Step::kDone;
}

Executor::Step Executor::Execute(Batch& batch, Request& request) {
  SessionState& session = batch.session();
  const Args args = batch.ArgsOf(request);
  request.resp_version = static_cast<uint8_t>(session.resp_version());
  request.db = session.db();
  request.suppressed = false;

  if (request.protocol_error || request.command == nullptr) {
    const std::string error = request.protocol_error ? "ERR " + std::string(args[0])
                                                     : CommandTable::UnknownCommandError(args);
    if (request.protocol_error) session.CloseAfterReply();
    session.NoteRefused();
    stats_->Local().RecordError(error);
    Answer(batch, request, [&](ReplyWriter& reply) { reply.Error(error); });
    return Step::kDone;
  }
  if (batch.IsUploaded(batch.pass.next)) [[unlikely]]
    return LogUploaded(batch, request);
  if (batch.wait.request == batch.pass.next) [[unlikely]] {
    // The end of a wait is answered before any check could refuse the command.
    if (batch.wait.end() != WaitEnd::kNone) return EndBlocking(batch, request, batch.wait.end());
    // A client that was already waiting resumes here, for example after its connection moved to another loop. It waits on
    // without the checks for new commands, unless there is something to take.
    if (batch.waits_on() && gate_->open()) {
      if (const std::optional<Step> step = Block(batch, request)) return *step;
    }
  }
  const Command& command = *request.command;
  if (const std::string refusal = Refusal(session, command, args); !refusal.empty()) {
    if (refusal == kStorageFailedError) batch.outcome.end = BatchEnd::kProvedNothing;
    return Refuse(batch, request, refusal);
  }
  if (!gate_->open() && IsShutOut(session, command)) [[unlikely]] {
    return RefuseByGate(batch, request);
  }
  if (redirect_ != nullptr) [[unlikely]] {
    if (const std::string refusal = redirect_->Check(session, command, args); !refusal.empty()) {
      if (command.Is(commands::Special::kExec)) session.EndTransaction();
      return Refuse(batch, request, refusal);
    }
  }
  if (writes_refused() && WouldWrite(session, command)) [[unlikely]] {
    return RefuseWrite(batch, request);
  }
  if (batch.submission.refused && IsGuarded(session, command)) [[unlikely]] {
    return RefuseByBreaker(batch, request);
  }
  if (!batch.has_pending_writes() && ReadsState(session, command) && !ReadsMayRun(batch)) {
    return batch.pass.reads_refused ? RefuseReads(batch, request) : Step::kAwaitRead;
  }
  if (command.Is(commands::kTransaction)) return ExecuteTransactionCommand(batch, request);
  if (session.in_transaction() && !session.RunsInsideMulti(command)) {
    if (!session.transaction_refused()) {  // else it will not run: nothing more is kept of it
      if (!FitsRecord(session.transaction_bytes(), args))
        return Refuse(batch, request, kTooLargeError);
      session.queue().Add(&command, args);
    }
    Answer(batch, request, [](ReplyWriter& reply) { reply.Simple("QUEUED"); });
    return Step::kDone;
  }
  session.NoteCommand(command);
  DecideTracking(session, request);
  if (command.Is(commands::kScript)) return ExecuteScript(batch, request);
  if (command.Is(commands::kBlocking)) {
    if (const std::optional<Step> step = Block(batch, request)) return *step;
  }
  const bool is_logged = command.Is(commands::kWrite) && !command.Is(commands::Special::kMigrate);
  if (is_logged) {
    const std::optional<Step> answered = AnswerNoOpWrite(batch, request);
    return answered ? *answered : ExecuteWrite(batch, request);
  }
  const bool pending = batch.has_pending_writes();
  const bool cursors = command.Is(commands::kAllStripes) && !command.Is(commands::kFast);  // SCAN
  const bool fast = !cursors && IsFast(command, args);
  if (command.Is(commands::kAwaitsReplicas) && !pending) {
    if (!batch.pass.waited && MustWait(batch, args)) {
      // What came before is answered first: a client that waits may be sent messages meanwhile.
      return batch.outcome.replies.empty() ? Step::kAwaitReplicas : Step::kEndPass;
    }
    if (const auto error = EndWait(batch); !error.empty()) return Refuse(batch, request, error);
  }
  if (pending && !fast) return Step::kEndPass;  // must see the writes, and not hold up the applier
  if (pending && (command.Is(commands::kReadOnly) || command.Is(commands::Special::kPublish))) {
    if (++batch.pass.attached_reads > kMaxAttachedReads) return Step::kEndPass;
    request.state = RequestState::kRead;
    request.suppressed = session.TakeReplyGate() == SessionState::ReplyGate::kDrop;
    return Step::kDone;
  }
  if (command.Is(commands::kReadOnly)) {
    if (!fast && t_loop != nullptr && (LoopIsLate() || !IsShort(batch, request))) {
      return HandOver(batch, request);
    }
    return AnswerRead(batch, request);
  }
  Answer(batch, request,
         [&](ReplyWriter& reply) { RunLocal(command, args, batch, request.db, reply); });
  return Step::kDone;
}

// Decides only once, because a request may be executed again from its start.
void Executor::DecideTracking(SessionState& session, Request& request) {
  if (!session.tracking().on() || request.tracking_decided) [[likely]]
    return;
  request.tracking_decided = true;
  request.tracked = session.tracking().Decide(*request.command);
}

bool Executor::IsShort(Batch& batch, Request& request) const {
  constexpr size_t kSmallCallsMax = 32;
  const Args args = batch.ArgsOf(request);
  if (request.on_small_values || IsFast(*request.command, args)) return true;
  if (batch.pass.small_calls == kSmallCallsMax) return false;
  ++batch.pass.small_calls;
  request.on_small_values =
      NamesSmallValues(*keyspace_, *request.command, args, request.db, ReadAccess(nullptr));
  return request.on_small_values;
}

Executor::Step Executor::ExecuteWrite(Batch& batch, Request& request) {
  const Command& command = *request.command;
  const Args args = batch.ArgsOf(request);
  if (batch.requests.bytes_held() > raft::kRecordBytesMax && !FitsRecord(0, args)) [[unlikely]] {
    return Refuse(batch, request, kTooLargeError);
  }
  // The memory limit does not stop a client that has waited: the elements exist already.
  if (command.Is(commands::kDenyOom) && max_memory() != 0 && !batch.waits_on()) {
    if (const std::optional<Step> step = Evict(batch, request)) return *step;
  }
  if (batch.requests.bytes_held() >= LargeArgs::kBytesMin) [[unlikely]] {
    if (const std::optional<Step> step = UploadFirst(batch, request)) return *step;
  }
  raft::AppendCommand(static_cast<uint64_t>(request.db), args, &batch.pass.encoded);
  request.state = RequestState::kWrite;
  batch.pass.slow = batch.pass.slow || !IsShort(batch, request);
  if (batch.wait.request != batch.pass.next) {
    request.suppressed = batch.session().TakeReplyGate() == SessionState::ReplyGate::kDrop;
    return Step::kDone;
  }
  // It may come back. It is the last one of its pass, and the gate is asked once.
  if (!batch.wait.suppressed) {
    batch.wait.suppressed = batch.session().TakeReplyGate() == SessionState::ReplyGate::kDrop;
  }
  request.suppressed = *batch.wait.suppressed;
  ++batch.pass.next;
  return Step::kEndPass;
}

// Returns true if the log must delete keys before this read is answered: keys that have expired since the last
// entry. A read waits for this once only; otherwise a clock that runs ahead of the log could delay it forever.
// While the log accepts no writes, the replicated clock stands still and these keys stay readable, since no
// client can have seen them expire. The same applies to weak reads, which need no leader.
// Keys that CLIENT PAUSE has left behind are deleted by the next read as well, as in Redis.
bool Executor::MustExpireFirst(const Batch& batch, const Request& request,
                               const keyspace::DueKeys& due) const {
  if (due.expired().empty()) [[likely]]
    return false;
  const bool left = expired_left_.load(std::memory_order_relaxed) && !dispatcher_->paused();
  return (due.any() || left) && MayExpire(batch, request, due);
}

bool Executor::MayExpire(const Batch& batch, const Request& request,
                         const keyspace::DueKeys& due) const {
  return !due.expired().empty() && !request.expiry_proposed && !node_->storage_failed() &&
         batch.session().consistency().level == commands::ReadLevel::kLinearizable;
}

Executor::Step Executor::ExpireFirst(Batch& batch, Request& request, const keyspace::DueKeys& due) {
  request.expiry_proposed = true;
  std::vector<Removal> removals;
  if (dispatcher_->paused()) {
    // The keys stay, but once the log has the time, nobody sees them any more.
    expired_left_.store(true, std::memory_order_relaxed);
    removals.push_back({.db = 0, .key = {}, .chosen_at = {}, .time_only = true});
    return RemoveFirst(batch, std::move(removals));
  }
  for (const keyspace::DueKeys::Key& expired : due.expired()) {
    removals.push_back({.db = expired.db, .key = expired.key, .chosen_at = {}});
  }
  return RemoveFirst(batch, std::move(removals));
}

Executor::Step Executor::RemoveFirst(Batch& batch, std::vector<Removal> removals) {
  std::array<std::string_view, 3> args;
  for (const Removal& removal : removals) {
    raft::AppendCommand(static_cast<uint64_t>(removal.db), removal.Args(&args),
                        &batch.pass.encoded);
  }
  batch.pass.removals = std::move(removals);
  return Step::kEndPass;
}

size_t Executor::PrefetchReads(const Batch& batch, size_t first) {
  constexpr size_t kWorthIt = 4;
  const bool read_now = !batch.has_pending_writes() && !batch.session().in_transaction();
  if (batch.requests.size() - first < kWorthIt || !read_now) return batch.requests.size();
  UpcomingKeys keys;
  std::string_view key_before;
  size_t end = first;
  for (; end < batch.requests.size() && end - first < keyspace::Prefetch::kKeysMax; ++end) {
    const Request& request = batch.requests[end];
    const Args args = batch.ArgsOf(request);
    if (request.command == nullptr ||
        !(request.command->Is(commands::kReadOnly) || MayBeNoOp(*request.command, args))) {
      break;
    }
    if (end > first && args.size() > 1 &&
        args[1] == key_before) {  // many pipelines work on one key
      const std::string_view element = ElementHint(*request.command, args);
      if (!element.empty()) keys.AddElement(*keyspace_, element);
      continue;
    }
    if (!keys.Add(*keyspace_, batch.session().db(), request, args)) break;
    key_before = args[1];
  }
  if (end - first < kWorthIt) return end + 1;
  keys.Prefetch(*keyspace_);
  return end;
}

Executor::Step Executor::AnswerRead(Batch& batch, Request& request) {
  const Command& command = *request.command;
  const Args args = batch.ArgsOf(request);
  SessionState& session = batch.session();
  const size_t begin = batch.outcome.replies.size();
  keyspace::LookupCounts lookups;
  const MayBlock may_block = ThreadMayBlock();
  const LockMode mode = IsFast(command, args) ? LockMode::kSharedBriefly : LockMode::kShared;
  commands::DeferredReply unsent(MayBlock::kYes);
  std::vector<keyspace::MissedKey> missed;
  for (int tries = 0;; ++tries) {
    ReplyWriter reply(&batch.outcome.replies, request.resp_version);
    keyspace::DueKeys due(clock_);
    commands::DeferredReply deferred(may_block);
    {
      const StripeLock lock(*keyspace_, CommandTable::Stripes(command, args), mode, may_block);
      if (!lock.held()) return HandOver(batch, request);
      const HoldingStripes holding;
      lookups = {};
      missed.clear();
      auto* const notes = events_->wants_misses() ? &missed : nullptr;
      AccessContext access = session.AccessFor(command, ReadAccess(&due, notes));
      access.lookups = &lookups;
      CallRead(command, session, request.tracked,
               {.args = args,
                .db = request.db,
                .access = access,
                .deferred = tries < kTriesInSteps ? &deferred : nullptr},
               reply);
    }
    if (deferred.refused()) [[unlikely]] {
      batch.outcome.replies.resize(begin);
      return HandOver(batch, request);
    }
    // A read of named keys has seen all of them and cannot fail any more, so its reply can leave in portions.
    const bool in_portions = !command.Is(commands::kAllStripes);
    const bool complete = RunDeferredReply(deferred, &batch.outcome.replies,
                                           in_portions ? kMaxPassReplyBytes : std::string::npos);
    if (MustExpireFirst(batch, request, due)) [[unlikely]] {
      batch.outcome.replies.resize(begin);
      return ExpireFirst(batch, request, due);
    }
    if (complete) {
      if (deferred.pending()) unsent = std::move(deferred);
      break;
    }
    batch.outcome.replies.resize(begin);
  }
  batch.pass.lap.Add(lookups);
  if (!missed.empty()) [[unlikely]]
    events_->OnKeysMissed(missed);
  Record(command, batch, args, std::string_view(batch.outcome.replies).substr(begin),
         SharesLap(batch, batch.pass.next, batch.requests.size()));
  TellMonitors(command, session, args);
  MarkAnswered(batch, request, &batch.outcome.replies, begin);
  if (unsent.pending() && !request.suppressed) batch.outcome.deferred = std::move(unsent);
  return Step::kDone;
}

AccessContext Executor::AccessFor(const SessionState& session, const Command& command,
                                  const AccessContext& access,
                                  std::vector<keyspace::MissedKey>* missed) const {
  AccessContext own = session.AccessFor(command, access);
  if (events_->wants_misses()) [[unlikely]]
    own.missed = missed;
  return own;
}

// Moves the rest of the batch to a worker, which runs this request from its start. Nothing of the request has been
// done yet, and the pass has no pending writes.
Executor::Step Executor::HandOver(Batch& batch, Request& request) {
  request.handed_over = true;
  batch.pass.needs_worker = true;
  return Step::kHandOver;
}

bool Executor::RunRead(const Request& request, const AccessContext& access, MayBlock may_block,
                       Batch& batch, ReplyWriter& reply) {
  const Command& command = *request.command;
  const Args args = batch.ArgsOf(request);
  SessionState& session = batch.session();
  return Timed(command, batch, args, reply, [&] {
    const StripeLock lock(*keyspace_, CommandTable::Stripes(command, args), LockMode::kShared,
                          may_block);
    if (!lock.held()) return false;
    const HoldingStripes holding;
    std::vector<keyspace::MissedKey> missed;
    keyspace::LookupCounts lookups;
    AccessContext own = AccessFor(session, command, access, &missed);
    own.lookups = &lookups;
    CallRead(command, session, request.tracked,
             {.args = args, .db = request.db, .access = own, .deferred = &batch.outcome.deferred},
             reply);
    batch.pass.lap.Add(lookups);
    if (!missed.empty()) [[unlikely]]
      events_->OnKeysMissed(missed);
    return true;
  });
}

void Executor::CallRead(const Command& command, SessionState& session, bool tracked,
                        commands::HandlerCall call, ReplyWriter& reply) {
  call.seed = t_random.Next();
  call.session = &session;
  call.server = server_;
  CallHandler(*keyspace_, command, call, reply);
  if (tracked && command.Is(commands::kReadOnly)) [[unlikely]]
    session.tracking().NoteRead(command, call.args);
}

void Executor::RunLocal(const Command& command, Args args, Batch& batch, int db_index,
                        ReplyWriter& reply) {
  SessionState& session = batch.session();
  Timed(command, batch, args, reply, [&] {
    CallRead(command, session, /*tracked=*/false,
             {.args = args,
              .db = db_index,
              .access = ReadAccess(nullptr),
              .deferred = command.Is(commands::Special::kSync) ? &batch.outcome.deferred : nullptr},
             reply);
    return true;
  });
}

}  // namespace kiwi::request
