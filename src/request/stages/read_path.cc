#include "request/stages/read_path.h"

#include <algorithm>
#include <utility>

#include "base/check.h"
#include "base/mutex.h"
#include "base/random.h"
#include "base/thresholds.h"
#include "commands/core/budget.h"
#include "commands/core/handler_call.h"
#include "commands/core/key_access.h"
#include "engine/command_kind.h"
#include "engine/errors.h"
#include "engine/internal_write.h"
#include "engine/loop_role.h"
#include "engine/thread_state.h"
#include "keyspace/yielding_read.h"
#include "raft/node/read_queue.h"
#include "request/batch/dispatcher.h"

namespace kiwi::request {

using commands::Args;
using commands::Command;
using keyspace::AccessContext;
using keyspace::LockMode;
using keyspace::StripeLock;
using resp::ReplyWriter;

namespace {

// A large reply is normally written after the locks are released, and the read starts over if a
// write interferes. After this many attempts, the read keeps its stripe locks until the reply is
// complete.
constexpr int kDeferredAttemptsMax = 2;

thread_local Random t_random{EntropySeed()};

LockMode SharedModeFor(const Call& call) {
  return engine::IsFast(call.command, call.args) ? LockMode::kSharedBriefly : LockMode::kShared;
}

// Returns true for a SORT with BY or GET, the only single command that can yield.
bool LooksUpPatterns(const Call& call) {
  return call.command.Is(commands::kMovableKeys) &&
         !commands::OptionThatReadsAnyKey(call.command, call.args).empty();
}

// Moves the parts that a read has not written to the outcome of its pass.
void KeepParts(commands::DeferredReply& deferred, PassOutcome& outcome) {
  if (deferred.pending()) {
    outcome.deferred = std::move(deferred);
  } else {
    deferred.TakeShared(&outcome.shared);
  }
}

}  // namespace

Step ReadPath::Execute(Batch& batch, Request& request) {
  if (batch.detached) [[unlikely]]
    return AnswerDetached(batch, request);
  const Call call = Call::Of(batch, request);
  const Command& command = call.command;
  const bool fast = !engine::ScansKeyspace(command) && engine::IsFast(command, call.args);

  if (batch.has_pending_writes()) {
    // To see the pending writes, the request must run either in the applier or in the next pass.
    if (!fast && !MayAttach(batch, call)) return Step::kEndPass;
    // AUTH, RESET and similar commands must wait for the next pass, because the pending requests
    // still depend on the connection's user, protocol and subscriptions. All commands that change
    // this state have the flag kNoScript.
    if (command.Is(commands::kNoScript) && !command.spec->keeps_pass) return Step::kEndPass;
    if (command.Is(commands::kReadOnly)) return Attach(batch, request);
  }
  if (!command.Is(commands::kReadOnly)) {
    const bool may_defer = command.Is(commands::Special::kSync) ||
                           command.Is(commands::Special::kReplicaOf) ||
                           (command.parent && command.parent->Is(commands::Special::kClient));
    auto* const deferred = may_defer ? &batch.outcome.deferred : nullptr;
    return batch.Answer(
        request, [&](ReplyWriter& reply) { Run(batch, call, Now(nullptr), deferred, reply); });
  }
  if (!fast && engine::CurrentLoop() != nullptr &&
      (engine::LoopIsLate() || !IsShort(batch, request))) {
    return Step::kMoveToWorker;
  }
  return AnswerRead(batch, request);
}

Step ReadPath::Attach(Batch& batch, Request& request) {
  if (++batch.pass.reads.attached_reads_ > kAttachedReadsMax) return Step::kEndPass;
  return batch.LeaveToApplier(request, RequestState::kRead);
}

Step ReadPath::AnswerRead(Batch& batch, Request& request) {
  KIWI_DCHECK(!batch.has_pending_writes(), "the reply would overtake those of earlier writes");
  const Call call = Call::Of(batch, request);
  const MayBlock may_block = engine::ThreadMayBlock();
  std::string& replies = batch.outcome.replies;
  const size_t begin = replies.size();
  // The reply to a read of specific keys may be sent in portions, because such a read cannot fail
  // once it has found them. A read of the whole keyspace must write its reply in one piece.
  const size_t bytes_max =
      call.command.Is(commands::kAllStripes) ? std::string::npos : kPassReplyBytesMax;
  CommandRecorder::Scope scope(recorder_, batch, call, replies);

  for (int attempt = 0;; ++attempt) {
    ReplyWriter reply = batch.outcome.WriterFor(request);
    keyspace::DueKeys due = NewDueKeys();
    commands::DeferredReply deferred(may_block);
    Lookups lookups;
    bool conflicts = false;
    {
      keyspace::YieldingRead lock(*keyspace_,
                                  engine::StripesOfCall(call.command, call.args, call.key),
                                  SharedModeFor(call), may_block);
      if (!lock.held()) return Step::kMoveToWorker;
      if (SlotsChanged(batch)) return Step::kEndPass;
      const engine::HoldingStripes holding;
      AccessContext access = Now(&due);
      if (MayYield(may_block, call.tracked, attempt) && LooksUpPatterns(call)) lock.Allow(&access);
      Attempt(batch.session(), call, access, &lookups,
              attempt < kDeferredAttemptsMax ? &deferred : nullptr, reply);
      conflicts = lock.conflicts();
    }
    const bool complete =
        !conflicts && !deferred.refused() && WriteDeferred(deferred, batch.outcome, bytes_max);
    if (reply.refused()) [[unlikely]]
      reply.ReplaceRefused(begin);
    const bool must_expire = MustExpireFirst(batch, request, due);
    if (complete && !must_expire) {
      scope.NoteUnwritten(deferred.bytes());
      Report(lookups);
      scope.Finish();
      batch.MarkAnswered(request, begin);
      if (deferred.parts() != 0 && !request.suppressed) KeepParts(deferred, batch.outcome);
      return Step::kDone;
    }
    replies.resize(begin);
    if (deferred.refused()) return Step::kMoveToWorker;
    if (must_expire) return ExpireFirst(batch, request, due);
  }
}

Step ReadPath::AnswerDetached(Batch& batch, Request& request) {
  const Call call = Call::Of(batch, request);
  if (batch.detached->abandoned()) return batch.Reject("ERR the client has closed the connection");
  std::string& replies = batch.outcome.replies;
  const size_t begin = replies.size();
  CommandRecorder::Scope scope(recorder_, batch, call, replies);
  ReplyWriter reply = batch.outcome.WriterFor(request);
  keyspace::DueKeys due = NewDueKeys();
  Lookups lookups;
  Attempt(batch.session(), call, Now(&due), &lookups, /*deferred=*/nullptr, reply,
          /*script=*/nullptr, &*batch.detached);
  if (auto awaited = std::exchange(batch.detached->awaited, std::nullopt)) {
    // A blocked client is sent its push messages, which must not overtake earlier replies.
    batch.session().record->SetFlag(connection::ClientRecord::kBlocked, replies.empty());
    return batch.Await([future = *std::move(awaited)] { return Event{future}; });
  }
  if (MustExpireFirst(batch, request, due)) {
    replies.resize(begin);
    return ExpireFirst(batch, request, due);
  }
  scope.Finish();
  batch.MarkAnswered(request, begin);
  return Step::kDone;
}

std::optional<Step> ReadPath::AnswerNoOpWrite(Batch& batch, Request& request) {
  const Call call = Call::Of(batch, request);
  if (!engine::MayBeNoOp(call.command, call.args) || batch.has_pending_writes() ||
      batch.next_blocks()) {
    return std::nullopt;
  }
  if (!batch.pass.freshness.proven() && !node_->ReadAllowed()) return std::nullopt;
  // If any ACL user has changed since admission, log the write even if it is a no-op, so that its
  // raft::Guard rechecks the client's user.
  if (!batch.session().login.is_current()) return std::nullopt;
  if (engine::CurrentLoop() != nullptr && !IsShort(batch, request)) return Step::kMoveToWorker;

  std::string& replies = batch.outcome.replies;
  const size_t begin = replies.size();
  CommandRecorder::Scope scope(recorder_, batch, call, replies);
  {
    const StripeLock lock(*keyspace_, engine::StripesOfCall(call.command, call.args, call.key),
                          SharedModeFor(call), engine::ThreadMayBlock());
    if (!lock.held() || SlotsChanged(batch)) return std::nullopt;
    keyspace::DueKeys due = NewDueKeys();
    ReplyWriter reply = batch.outcome.WriterFor(request);
    const bool answered = commands::AnswerNoOp(
        *keyspace_, call.command, {.args = call.args, .db = call.db, .access = Now(&due)}, reply);
    if (reply.refused()) [[unlikely]]
      reply.ReplaceRefused(begin);
    // If the write met an expired key, it must be logged after all, because it deletes that key.
    if (!answered || !due.expired().empty()) {
      replies.resize(begin);
      return std::nullopt;
    }
  }
  scope.Finish();
  batch.MarkAnswered(request, begin);
  return Step::kDone;
}

bool ReadPath::WritesStaySmall(Batch& batch) const {
  const AccessContext access = Now(nullptr);
  const auto may_enlarge = [&](const engine::QueuedCommands::Queued& queued) {
    return engine::MayEnlarge(*keyspace_, *queued.command, queued.args, queued.db, access);
  };
  for (size_t& i = batch.pass.reads.small_end_; i < batch.pass.next; ++i) {
    const Request& request = batch.requests[i];
    if (request.state == RequestState::kWrite &&
        engine::MayEnlarge(*keyspace_, *request.command, batch.ArgsOf(request), request.db, access))
      return false;
    if (request.state == RequestState::kExec &&
        std::ranges::any_of(request.transaction->queue.commands(), may_enlarge))
      return false;
  }
  return true;
}

// Returns true if the applier may run a read that is not fast. The read delays all writes while it
// runs there, so its work must be bounded.
bool ReadPath::MayAttach(Batch& batch, const Call& call) const {
  const Command& command = call.command;
  if (!command.Is(commands::kReadOnly) || ++batch.pass.reads.small_calls_ > kSmallCallsMax)
    return false;
  // A deferred scan of the keyspace would see the later writes of its pipeline.
  if (engine::ScansKeyspace(command)) return false;
  // The work of these reads follows the size of their reply, and they defer a large reply.
  const auto is_bounded = command.spec->is_bounded;
  if (commands::IsAlwaysAffordable(command) && (is_bounded == nullptr || is_bounded(call.args)))
    return call.args.size() <= kMaxStepsAtOnce;
  // Other reads, such as SUNION, go through whole values in one step.
  return WritesStaySmall(batch) && engine::NamesSmallValues(*keyspace_, command, call.args, call.db,
                                                            Now(nullptr), kMaxBytesOnLoop);
}

// Returns true if a net loop may run the request itself.
bool ReadPath::IsShort(Batch& batch, const Request& request) const {
  const Args args = batch.ArgsOf(request);
  return engine::IsFast(*request.command, args) ||
         (++batch.pass.reads.small_calls_ <= kSmallCallsMax &&
          engine::NamesSmallValues(*keyspace_, *request.command, args, request.db, Now(nullptr)));
}

bool ReadPath::IsShort(Batch& batch, const engine::Transaction& transaction) const {
  if (!transaction.slow()) return true;
  batch.pass.reads.small_calls_ += transaction.queue.slow_commands();
  return batch.pass.reads.small_calls_ <= kSmallCallsMax &&
         transaction.IsShort(*keyspace_, Now(nullptr));
}

size_t ReadPath::Prefetch(const Batch& batch, size_t first) {
  constexpr size_t kRequestsMin = 4;
  const bool reads_now = !batch.has_pending_writes() && !batch.session().in_transaction();
  if (batch.requests.size() - first < kRequestsMin || !reads_now) return batch.requests.size();
  UpcomingKeys keys;
  std::string_view previous_key;
  size_t end = first;
  for (; end < batch.requests.size() && end - first < keyspace::Prefetch::kKeysMax; ++end) {
    const Request& request = batch.requests[end];
    const Args args = batch.ArgsOf(request);
    if (request.command == nullptr ||
        !(request.command->Is(commands::kReadOnly) || engine::MayBeNoOp(*request.command, args))) {
      break;
    }
    // Pipelines often access several elements of one key. If the key repeats, prefetch just the
    // element.
    if (end > first && args.size() > 1 && args[1] == previous_key) {
      const std::string_view element = engine::ElementHint(*request.command, args);
      if (!element.empty()) keys.AddElement(*keyspace_, element);
      continue;
    }
    if (!keys.Add(*keyspace_, batch.session().db(), request, args)) break;
    previous_key = args[1];
  }
  if (end - first < kRequestsMin) return end + 1;
  keys.Prefetch(*keyspace_);
  return end;
}

void ReadPath::Run(Batch& batch, const Call& call, const AccessContext& access,
                   commands::DeferredReply* deferred, ReplyWriter& reply) {
  CommandRecorder::Scope scope(recorder_, batch, call, reply.buffer());
  Lookups lookups;
  Attempt(batch.session(), call, access, &lookups, deferred, reply);
  if (keyspace::Conflicts(access)) return;  // A key whose value was not saved has seemed missing.
  Report(lookups);
  scope.Finish();
}

void ReadPath::Attempt(SessionState& session, const Call& call, AccessContext access,
                       Lookups* lookups, commands::DeferredReply* deferred, ReplyWriter& reply,
                       commands::ScriptRun* script, commands::DetachedCall* detached) {
  access.notes_access = session.Touches(call.command);
  access.lookups = &lookups->counts;
  access.hashed_key = call.key;
  if (events_->wants_misses()) access.missed = &lookups->missed;
  const size_t begin = reply.buffer().size();
  const size_t parts = deferred != nullptr ? deferred->parts() : 0;
  CallHandler(*keyspace_, call.command,
              {.args = call.args,
               .db = call.db,
               .access = access,
               .seed = t_random.Next(),
               .session = &session,
               .server = server_,
               .deferred = deferred,
               .script = script,
               .detached = detached},
              reply);
  // OOM promises that nothing has changed. After other commands, the connection is closed instead.
  if (reply.refused() && call.command.Is(commands::kReadOnly | commands::kScript)) [[unlikely]] {
    if (deferred != nullptr) deferred->TakeBack(parts);
    reply.ReplaceRefused(begin);
  }
  // Check the permission again after subscribing. An ACL change disconnects subscribers that lose
  // access, but it misses a client that had passed admission and not yet subscribed.
  if (call.command.Is(commands::Special::kSubscribe) && session.subscriptions().any() &&
      !session.login.unrestricted() &&
      (!session.login.Refresh() ||
       session.user().permissions.Check(call.command, call.args, call.db))) {
    session.pushes.get()->End();
  }
  // Scripts are left out, because CommandRecorder tracks the keys of each read that a script makes.
  if (call.tracked && call.command.Is(commands::kReadOnly) && !call.command.Is(commands::kScript)) {
    session.tracking().NoteRead(call.command, call.args);
  }
}

void ReadPath::Report(const Lookups& lookups) {
  StatsBlock& counters = recorder_->counters();
  counters.Add(Counter::kKeyspaceHits, lookups.counts.hits);
  counters.Add(Counter::kKeyspaceMisses, lookups.counts.misses);
  if (!lookups.missed.empty()) events_->OnKeysMissed(lookups.missed);
}

bool ReadPath::WriteDeferred(commands::DeferredReply& deferred, PassOutcome& outcome,
                             size_t bytes_max) {
  if (!deferred.pending()) return true;
  server_->before_deferred_reply();
  return deferred.Run(&outcome.replies, bytes_max, &outcome.memory);
}

AccessContext ReadPath::Now(keyspace::DueKeys* due) const {
  const raft::EntryTime time = node_->ReadTime();
  return {.now_ms = time.now_ms,
          .unix_offset_ms = time.unix_offset_ms,
          .access_s = access_s_.load(std::memory_order_relaxed),
          .due = due};
}

// If a key expired after the last log entry, its deletion must be logged before a client sees it as
// missing. Otherwise the key could reappear after a failover. Keys that expired during CLIENT PAUSE
// are deleted by the first read after the pause, as in Redis.
bool ReadPath::MustExpireFirst(const Batch& batch, const Request& request,
                               const keyspace::DueKeys& due) {
  if (!MayExpire(batch, request, due)) return false;
  if (!dispatcher_->paused()) return due.any() || expired_left_.load(std::memory_order_relaxed);
  expired_left_.store(true, std::memory_order_relaxed);
  return due.any();
}

// A read waits for the deletion of expired keys, with these exceptions:
// - It waits only once, because keys that keep expiring could otherwise delay it forever.
// - While the log cannot be written, the replicated clock stands still. ExpireFirst then refuses a
//   read of any consistency level, unless the keys are already hidden.
// - A read that accepts stale data must work without a leader, so it waits only for a key that has
//   been expired for longer than its staleness bound. Even a node that has applied every write can
//   hold such a key, for example just after a restart of all nodes.
bool ReadPath::MayExpire(const Batch& batch, const Request& request,
                         const keyspace::DueKeys& due) const {
  if (due.expired().empty() || request.expiry_proposed) return false;
  if (node_->storage_failed()) return due.any();
  const commands::ReadConsistency wanted = batch.session().consistency();
  return wanted.level == commands::ReadLevel::kLinearizable ||
         (wanted.level == commands::ReadLevel::kBounded &&
          due.overdue_ms() > wanted.max_staleness_ms);
}

Step ReadPath::ExpireFirst(Batch& batch, Request& request, const keyspace::DueKeys& due) {
  if (node_->storage_failed()) return batch.Reject(engine::kCannotExpireError);
  if (const std::optional<Step> refusal = admission_->AdmitToLog(batch)) return *refusal;
  request.expiry_proposed = true;
  if (dispatcher_->paused()) {
    // Keys must not be deleted during CLIENT PAUSE. Instead, log an entry that only advances the
    // replicated clock, which is enough to hide the expired keys.
    return batch.AwaitBarrier();
  }
  std::vector<Removal> removals;
  for (const keyspace::DueKeys::Key& expired : due.expired()) {
    removals.push_back({.db = expired.db, .key = expired.key});
  }
  return batch.RemoveFirst(std::move(removals));
}

// --- KeyspaceAccess ---

void KeyspaceAccess::Read(int db, keyspace::StripeSet stripes,
                          FunctionRef<void(keyspace::Db&)> read) {
  // This read proposes no deletions. The replicated clock decides which keys have expired.
  keyspace::DueKeys due = reads_.NewDueKeys();
  const auto read_now = [&] {
    keyspace::Db view(keyspace_, db, reads_.Now(&due));
    read(view);
  };
  if (engine::HoldsStripes()) return read_now();
  const keyspace::StripeLock lock(keyspace_, stripes, keyspace::LockMode::kShared);
  read_now();
}

std::string KeyspaceAccess::Write(int db, std::span<const std::string_view> args) {
  if (engine::HoldsStripes()) return {};
  return engine::ToResp(engine::ExecuteInternalWrite(node_, db, {args.begin(), args.end()}));
}

Status KeyspaceAccess::CatchUp() {
  // Inside a transaction the thread must not block. It does not need to, because EXEC has already
  // been admitted as a read or a write.
  if (engine::ThreadMayBlock() == MayBlock::kNo) return {};
  if (node_.ReadAllowed() || node_.ReadBarrier().Wait(node_.runtime().Never()).ok()) return {};
  return {StatusCode::kBusy,
          "this node may lack acknowledged writes, because it reaches no leader or lags too far "
          "behind. Use another node, or accept the loss with kiwi-ctl backup --stale"};
}

}  // namespace kiwi::request
