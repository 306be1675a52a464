#include "request/stages/transaction_runner.h"

#include <algorithm>
#include <memory>
#include <optional>
#include <utility>
#include <vector>

#include "base/memory_account.h"
#include "commands/core/budget.h"
#include "commands/core/cluster_mode.h"
#include "commands/core/runaways.h"
#include "commands/scripting/headroom.h"
#include "engine/apply_watch.h"
#include "engine/command_kind.h"
#include "engine/loop_role.h"
#include "engine/thread_state.h"
#include "engine/transaction_steps.h"
#include "keyspace/scripts.h"
#include "keyspace/slot_states.h"
#include "keyspace/watch.h"
#include "raft/node/replay_cost.h"
#include "request/stages/admission.h"

namespace kiwi::request {

using commands::Special;
using keyspace::AccessContext;
using keyspace::LockMode;
using keyspace::StripeLock;
using resp::ReplyWriter;

namespace {

// Returns one step for each queued command. The steps point into `queue`.
std::vector<engine::TransactionStep> StepsOfQueue(const engine::QueuedCommands& queue) {
  std::vector<engine::TransactionStep> steps(queue.size());
  for (size_t i = 0; i < queue.size(); ++i) {
    const engine::QueuedCommands::Queued& queued = queue.commands()[i];
    if (!queued.is_write()) continue;
    const commands::Args args = queued.LoggedArgs();
    steps[i] = {.logged = true,
                .write = commands::CommandTable::Get().Find(args),
                .args = args,
                .db = queued.db};
  }
  return steps;
}

// Redis forbids scripts all commands that change a connection, except SELECT and those of cluster
// mode, such as READONLY.
bool ChangesSession(const commands::Command* command) {
  if (command->Is(commands::kWrite | commands::kReadOnly) || command->Is(Special::kUnwatch))
    return false;
  return command->Is(commands::kNoScript) || command->Is(Special::kSelect) ||
         command->spec->group == commands::Group::kCluster;
}

// Returns true if running the queued commands has no effect. A search may advance a cursor.
bool MayRepeat(const engine::QueuedCommands& queue) {
  return std::ranges::all_of(queue.commands(), [](const engine::QueuedCommands::Queued& queued) {
    return queued.command->Is(commands::kReadOnly) &&
           queued.command->spec->group != commands::Group::kSearch;
  });
}

bool Contains(const engine::QueuedCommands& queue, commands::Special special) {
  return std::ranges::any_of(queue.commands(),
                             [special](const engine::QueuedCommands::Queued& queued) {
                               return queued.command->Is(special);
                             });
}

}  // namespace

Step TransactionRunner::Execute(Batch& batch, Request& request) {
  SessionState& session = batch.session();
  const bool open = session.in_transaction();
  switch (request.command->spec->special) {
    case Special::kExec:
      if (session.multi.can_exec()) return ExecuteExec(batch, request);
      if (!open) return AnswerStatus(batch, request, "ERR EXEC without MULTI");
      session.multi.End();
      return AnswerStatus(batch, request,
                          "EXECABORT Transaction discarded because of previous errors.");
    case Special::kWatch:
      return ExecuteWatch(batch, request);
    case Special::kMulti:
      session.multi.open = true;
      break;
    case Special::kDiscard:
      if (!open) return AnswerStatus(batch, request, "ERR DISCARD without MULTI");
      session.multi.End();
      break;
    default:
      session.multi.Unwatch();
  }
  return AnswerStatus(batch, request);
}

// Replies with `error`, or with OK if `error` is empty, and reports the call.
Step TransactionRunner::AnswerStatus(Batch& batch, Request& request, std::string_view error) {
  return batch.Answer(request, [&](ReplyWriter& reply) {
    CommandRecorder::Scope scope(recorder_, batch, Call::Of(batch, request), reply.buffer());
    error.empty() ? reply.Ok() : reply.Error(error);
    if (!std::exchange(request.reported, true)) scope.Finish();
  });
}

Step TransactionRunner::Enqueue(Batch& batch, Request& request) {
  SessionState& session = batch.session();
  if (request.command->Is(commands::kScript)) {
    if (const auto step = scripts_->AdmitQueued(batch, request)) return *step;
  }
  if (const auto refusal = request.command->spec->refusal) {
    if (const std::string_view error = refusal(reads_->server(), batch.ArgsOf(request));
        !error.empty())
      return batch.Reject(error);
  }
  // Store the command only if EXEC can still run the transaction.
  if (session.multi.can_exec()) {
    if (const auto step = admission_->AdmitSize(batch, request, session.multi.bytes()))
      return *step;
    const commands::Args args = batch.ArgsOf(request);
    if (!session.ReserveFor(*request.command, args)) return batch.Reject(memory::kNoRoomError);
    // In a sharded cluster, a transaction cannot change settings, because the change would have to
    // reach all shards.
    const bool may_set = request.command->Is(commands::kAdmin) && !keyspace_->slots().sharded();
    session.multi.queue.Add(
        request.command, args,
        admission_->cluster_enabled() ? ClusterModeError(*request.command, args) : "",
        may_set ? settings_write_of_(*request.command, args) : std::vector<std::string>());
  }
  return batch.Answer(request, [](ReplyWriter& reply) { reply.Simple("QUEUED"); });
}

Step TransactionRunner::ExecuteWatch(Batch& batch, Request& request) {
  SessionState& session = batch.session();
  if (const auto step = admission_->AdmitRead(batch, request)) return *step;
  if (const auto step = admission_->AdmitSize(batch, request, session.multi.bytes())) return *step;
  if (batch.has_pending_writes()) {
    if (!session.multi.elided_watch) session.multi.elided_watch = batch.pass.next;
    return AnswerStatus(batch, request);
  }

  if (!session.ReserveFor(*request.command, batch.ArgsOf(request)))
    return batch.Reject(memory::kNoRoomError);

  // Wait until the entry with the client's last write is fully applied, or EXEC could mistake that
  // write for a later change.
  if (node_->applied_index() < session.last_write() && !batch.pass.freshness.refused())
    return Step::kAwaitRead;
  keyspace::DueKeys due = reads_->NewDueKeys();
  std::vector<keyspace::KeyWatch> watches;
  for (const std::string_view key : batch.ArgsOf(request).subspan(1)) {
    keyspace::StripeSet stripes;
    stripes.AddKey(key);
    const StripeLock lock(*keyspace_, stripes, LockMode::kSharedBriefly, engine::ThreadMayBlock());
    if (!lock.held()) return Step::kMoveToWorker;
    if (reads_->SlotsChanged(batch)) return Step::kEndPass;
    watches.emplace_back(keyspace::Db(*keyspace_, request.db, reads_->Now(&due)), key);
  }
  if (reads_->MustExpireFirst(batch, request, due)) return reads_->ExpireFirst(batch, request, due);
  for (keyspace::KeyWatch& watch : watches) session.multi.AddWatch(std::move(watch));
  return AnswerStatus(batch, request);
}

Step TransactionRunner::ExecuteExec(Batch& batch, Request& request) {
  SessionState& session = batch.session();
  engine::QueuedCommands& queue = session.multi.queue;
  if (Contains(queue, commands::Special::kPublish) &&
      (queue.has_write() || admission_->LogsMessages(batch))) {
    if (const std::optional<Step> step = admission_->AdmitMessage(batch)) return *step;
    queue.LogMessages();
  }
  const bool attaches = !queue.has_write() && batch.has_pending_writes();
  queue.ResolveDatabases(request.db, keyspace_->databases());
  const bool slow = attaches ? session.multi.slow() : !reads_->IsShort(batch, session.multi);
  // Move a slow transaction to a worker if this thread must not block, or if the transaction is
  // read-only and would otherwise run in the applier and delay it.
  if (slow && (engine::ThreadMayBlock() == MayBlock::kNo || attaches)) return Step::kMoveToWorker;
  if (!queue.has_write() && !attaches) return RunReadOnly(batch, request);

  // The record names the last entry that is wholly applied. If the entry in progress has overrun
  // the ring of changes, the record would abort for writes whose replies may have left long ago.
  if (!session.multi.watches.empty() && !batch.pass.freshness.refused() &&
      keyspace::HasForgottenChanges(*keyspace_, node_->applied_index())) {
    return Step::kAwaitRead;
  }
  if (const std::optional<Step> step = admission_->AdmitToLog(batch)) return *step;
  const bool grows =
      std::ranges::any_of(queue.commands(), &engine::QueuedCommands::Queued::may_add_memory);
  const MemoryVerdict memory =
      grows ? memory_->Reserve(batch, request) : memory_->ReserveExempt(batch, request);
  if (const std::optional<Step> step = memory.StepFor(batch, queue.has_deny_oom())) return *step;
  if (const auto step = scripts_->PrepareQueued(batch, request, memory)) return *step;
  return Log(batch, request, slow);
}

Step TransactionRunner::RunReadOnly(Batch& batch, Request& request) {
  const engine::Transaction& queued = batch.session().multi;
  if (Contains(queued.queue, commands::Special::kSubscribe)) {
    if (const std::optional<Step> step = admission_->AdmitSubscription(batch, request))
      return *step;
  }
  if (const std::optional<Step> step = admission_->AdmitRead(batch, request)) return *step;
  for (int conflicts = 0;; ++conflicts) {
    if (const std::optional<Step> step = AttemptReadOnly(batch, request, conflicts)) return *step;
  }
}

// Returns nullopt, with the transaction open again, if it has yielded and must be repeated.
std::optional<Step> TransactionRunner::AttemptReadOnly(Batch& batch, Request& request,
                                                       int conflicts) {
  engine::MultiState& queued = batch.session().multi;
  const MayBlock may_block = engine::ThreadMayBlock();
  keyspace::YieldingRead lock(*keyspace_, queued.Stripes(),
                              queued.slow() ? LockMode::kShared : LockMode::kSharedBriefly,
                              may_block);
  if (!lock.held()) return Step::kMoveToWorker;
  if (reads_->SlotsChanged(batch)) return Step::kEndPass;

  // Look for expired keys before running any command. If there are some, EXEC starts over once they
  // are deleted, and commands such as PUBLISH must not run twice.
  keyspace::DueKeys due = reads_->NewDueKeys();
  AccessContext access = reads_->Now(&due);
  queued.NoteExpired(*keyspace_, access);
  if (reads_->MustExpireFirst(batch, request, due)) return reads_->ExpireFirst(batch, request, due);

  const bool yields = MayYield(may_block, request.tracked, conflicts) && MayRepeat(queued.queue);
  if (yields) lock.Allow(&access);
  // The applier saves neither functions nor the states of slots, and a script may meet both without
  // locking a stripe. A transaction with a script needs all stripes.
  const auto libraries = [this, may_call = yields && queued.Stripes().all()] {
    return may_call ? keyspace_->scripts().Libraries() : std::vector<keyspace::LibraryRef>();
  };
  const std::vector<keyspace::LibraryRef> libraries_before = libraries();
  request.transaction = std::make_unique<engine::Transaction>(queued.Take());
  const size_t begin = batch.outcome.replies.size();
  const size_t parts = batch.outcome.deferred.parts();
  const Step step = batch.Answer(
      request, [&](ReplyWriter& reply) { Run(batch, request, access, /*seed=*/0, reply); });
  const bool outdated = yields && (reads_->SlotsChanged(batch) || libraries() != libraries_before);
  if (!lock.conflicts() && !outdated) return step;
  batch.outcome.replies.resize(begin);
  batch.outcome.deferred.TakeBack(parts);
  request.state = RequestState::kWaiting;
  queued.Reopen(std::move(*request.transaction));
  request.transaction.reset();
  return std::nullopt;
}

Step TransactionRunner::Log(Batch& batch, Request& request, bool slow) {
  request.transaction = std::make_unique<engine::Transaction>(batch.session().multi.Take());
  const raft::LogIndex applied = node_->applied_index();  // Read it before the watches.
  if (request.transaction->WatchedKeyChanged()) {
    return batch.Answer(request, [&](ReplyWriter& reply) { Run(batch, request, {}, 0, reply); });
  }
  if (request.transaction->queue.has_write()) request.transaction->unchanged_at = applied;
  request.transaction->AppendRecord(batch.NextRecord(request.transaction->Stripes()));
  batch.MarkSlow(slow);
  batch.LeaveToApplier(request, RequestState::kExec);
  // Later requests must see a change of the session, which happens only in the applier.
  const bool changes_session =
      std::ranges::any_of(request.transaction->queue.commands(), ChangesSession,
                          &engine::QueuedCommands::Queued::command);
  return changes_session ? Step::kLastOfPass : Step::kDone;
}

void TransactionRunner::LogAgain(Batch& batch, Request& exec) {
  engine::QueuedCommands& queue = exec.transaction->queue;
  queue.ResolveDatabases(exec.db, keyspace_->databases());
  for (size_t i = 0; i < queue.size(); ++i) {
    const engine::QueuedCommands::Queued& queued = queue.commands()[i];
    if (!queued.is_write() || !queued.command->Is(commands::kScript)) continue;
    std::vector<std::string_view> logged = queued.logged_args;
    logged[1] = batch.requests.Keep(commands::WithLoggedUser(logged[1], batch.session().user()));
    queue.SetLoggedArgs(i, std::move(logged));
  }
  exec.transaction->AppendRecord(batch.NextRecord(exec.transaction->Stripes()));
}

void TransactionRunner::Run(Batch& batch, const Request& exec, const AccessContext& access,
                            uint64_t seed, ReplyWriter& reply, std::string_view refusal) {
  SessionState& session = batch.session();
  session.multi.executing = true;
  CommandRecorder::Scope scope(recorder_, batch, Call::Of(batch, exec), reply.buffer());
  scope.NoteQueue(&exec.transaction->queue);
  if (!refusal.empty()) {
    reply.Error(refusal);
  } else if (exec.transaction->unchanged_at == engine::kNeverLogged &&
             exec.transaction->WatchedKeyChanged()) {
    reply.NullArray();
  } else {
    const std::vector<engine::TransactionStep> steps = StepsOfQueue(exec.transaction->queue);
    switch (engine::CheckTransaction(*keyspace_, access, exec.transaction->WatchedKeys(), steps)) {
      case engine::TransactionVerdict::kRun:
        RunAndReply(batch, exec, steps, access, seed, reply);
        break;
      case engine::TransactionVerdict::kWatchedKeyChanged:
        reply.NullArray();
        break;
      case engine::TransactionVerdict::kAfterRunaways:
        reply.Error(commands::kAfterRunaways);
        break;
      case engine::TransactionVerdict::kHeadroomUsedUp:
        reply.Error(commands::kHeadroomUsedUp);
        break;
      case engine::TransactionVerdict::kOverBudget:
        reply.Error(commands::kTransactionOverBudget);
        break;
    }
  }
  if (!keyspace::Conflicts(access))
    scope.Finish(exec.transaction->queue.has_write() ? access.log_index : 0);
  session.multi.executing = false;
  session.login.EndExec();
}

void TransactionRunner::RunAndReply(Batch& batch, const Request& exec,
                                    std::span<const engine::TransactionStep> steps,
                                    const AccessContext& access, uint64_t seed,
                                    ReplyWriter& reply) {
  SessionState& session = batch.session();
  const engine::QueuedCommands& queue = exec.transaction->queue;
  const engine::HoldingStripes holding;
  const size_t begin = reply.buffer().size();
  const size_t parts = batch.outcome.deferred.parts();

  reply.Array(queue.size());
  const auto exclusive = queue.has_write() ? exec.transaction->Stripes() : keyspace::StripeSet();
  engine::RunTransaction(
      *keyspace_, access, seed, exclusive, steps, [&](size_t i, const auto& run_write) {
        const engine::QueuedCommands::Queued& queued = queue.commands()[i];
        const commands::Args args = queued.args;
        const Call call{*queued.command, args, queued.db, exec.tracked};
        // Do not defer the reply of a command that scans all keys. A deferred scan may have to
        // start over, which is impossible inside a transaction.
        auto* const deferred =
            call.command.Is(commands::kAllStripes) ? nullptr : &batch.outcome.deferred;
        reply.set_resp_version(session.resp_version());
        if (!queued.refusal.empty()) {
          recorder_->NoteSkipped(session, call, queued.refusal);
          reply.Error(queued.refusal);
        } else if (queued.is_write() || call.command.Is(Special::kUnwatch)) {
          CommandRecorder::Scope scope(recorder_, batch, call, reply.buffer());
          if (queued.is_write()) {
            run_write(reply, deferred, session.id());
          } else {
            // UNWATCH has nothing to do here, because EXEC has already checked and dropped the
            // watches.
            reply.Ok();
          }
          scope.Finish(queued.is_write() ? access.log_index : 0);
        } else {
          const engine::ApplyWatch::Suspension not_logged;
          std::optional<raft::ReplayTimer::Exclusion> not_replayed;
          if (!engine::IsFast(call.command, call.args)) not_replayed.emplace();
          if (call.command.Is(commands::kScript)) {
            scripts_->RunInPlace(batch, exec, call, access, reply);
          } else {
            commands::LockNextCall(access, call.command, args);
            if (!keyspace::Conflicts(access)) reads_->Run(batch, call, access, deferred, reply);
          }
          if (keyspace::Conflicts(access)) return false;
        }

        // The next reply must begin within the room, since nodes compare whether a script has
        // failed.
        static_cast<void>(reply.MakeRoom(1));
        const bool fits = session.CheckReplies(batch.outcome.memory, reply.buffer().size() - begin);
        if (fits && !reply.discards()) return true;
        // The reply is unwanted, or so large that the client will be disconnected. The remaining
        // writes must still run, because they run on the other nodes.
        batch.outcome.deferred.TakeBack(parts);
        reply.buffer().resize(begin);
        reply.DiscardAfter(begin + kMaxBytesAtOnce);
        return fits || queue.has_write();
      });
}

}  // namespace kiwi::request
