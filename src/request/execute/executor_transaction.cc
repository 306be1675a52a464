// MULTI and its kin: what is queued, watched and run as one.
#include <utility>

#include "commands/core/deferred_reply.h"
#include "commands/views/server_view.h"
#include "pubsub/keyspace_events.h"
#include "pubsub/monitors.h"
#include "request/execute/executor.h"
#include "request/session/session_state.h"

namespace kiwi::request {

using commands::Args;
using commands::Command;
using keyspace::AccessContext;
using keyspace::LockMode;
using keyspace::StripeLock;
using protocol::ReplyWriter;

Executor::Step Executor::ExecuteTransactionCommand(Batch& batch, Request& request) {
  SessionState& session = batch.session();
  const Command& command = *request.command;
  session.NoteCommand(command);
  const bool came_before =
      request.expiry_proposed || request.expiry_failures > 0 || request.handed_over;
  if (!came_before) {
    stats_->Local().Record(command.id, 0);
    stats_->Local().Add(Counter::kCommandsProcessed);
  }
  if (command.Is(commands::Special::kExec)) return ExecuteExec(batch, request);
  TellMonitors(command, session, batch.ArgsOf(request));
  if (command.Is(commands::Special::kWatch)) return ExecuteWatch(batch, request);
  Answer(batch, request, [&](ReplyWriter& reply) {
    if (command.Is(commands::Special::kMulti)) {
      if (session.in_transaction()) {
        reply.Error("ERR MULTI calls can not be nested");
      } else {
        session.BeginTransaction();
        reply.Ok();
      }
    } else if (command.Is(commands::Special::kDiscard)) {
      if (!session.in_transaction()) {
        reply.Error("ERR DISCARD without MULTI");
      } else {
        session.EndTransaction();
        reply.Ok();
      }
    } else {  // UNWATCH: inside MULTI it is queued, where it has no effect on EXEC's own check
      if (session.in_transaction()) {
        session.queue().Add(&command, batch.ArgsOf(request));
        reply.Simple("QUEUED");
      } else {
        session.Unwatch();
        reply.Ok();
      }
    }
  });
  return Step::kDone;
}

Executor::Step Executor::ExecuteWatch(Batch& batch, Request& request) {
  SessionState& session = batch.session();
  if (session.in_transaction()) {
    Answer(batch, request,
           [&](ReplyWriter& reply) { reply.Error("ERR WATCH inside MULTI is not allowed"); });
    return Step::kDone;
  }
  // The watch begins behind the connection's own writes.
  if (batch.has_pending_writes()) return Step::kEndPass;
  const Args args = batch.ArgsOf(request);
  if (!FitsRecord(session.transaction_bytes(), args)) return Refuse(batch, request, kTooLargeError);
  const raft::LogIndex index = node_->applied_index();
  keyspace::DueKeys due(clock_);
  std::vector<Watch> watches;
  for (const std::string_view key : args.subspan(1)) {
    keyspace::StripeSet stripes;
    stripes.AddKey(key);
    const StripeLock lock(*keyspace_, stripes, LockMode::kSharedBriefly, ThreadMayBlock());
    if (!lock.held()) return HandOver(batch, request);
    const keyspace::Db db(*keyspace_, request.db, ReadAccess(&due));
    const bool exists = db.FindNoTouch(key) != nullptr;
    watches.push_back({.index = index, .existed = exists, .key = std::string(key)});
  }
  if (MustExpireFirst(batch, request, due)) return ExpireFirst(batch, request, due);
  for (Watch& watch : watches) session.AddWatch(std::move(watch));
  Answer(batch, request, [](ReplyWriter& reply) { reply.Ok(); });
  return Step::kDone;
}

Executor::Step Executor::ExecuteExec(Batch& batch, Request& request) {
  SessionState& session = batch.session();
  if (!session.in_transaction() || session.transaction_refused()) {
    Answer(batch, request, [&](ReplyWriter& reply) {
      const std::string_view error =
          session.in_transaction() ? "EXECABORT Transaction discarded because of previous errors."
                                   : "ERR EXEC without MULTI";
      reply.Error(error);
      stats_->Local().RecordError(error);
      if (session.in_transaction()) session.EndTransaction();
    });
    TellMonitors(*request.command, session, batch.ArgsOf(request));
    return Step::kDone;
  }
  if (session.queue().has_write() && node_->storage_failed()) {
    batch.outcome.end = BatchEnd::kProvedNothing;
    session.EndTransaction();
    return Refuse(
        batch, request,
        "EXECABORT Transaction discarded because of: " + std::string(kStorageFailedError));
  }
  const bool writes = session.queue().has_write();
  const bool slow = session.transaction().slow();
  // Large transactions run on a worker. Large read-only ones must not run on the applier.
  if (slow && (ThreadMayBlock() == MayBlock::kNo || (batch.has_pending_writes() && !writes))) {
    const Step hand_over = HandOver(batch, request);
    return batch.has_pending_writes() ? Step::kEndPass : hand_over;
  }
  if (session.queue().has_deny_oom() && max_memory() != 0) {
    if (const std::optional<Step> step = EvictForQueue(batch, request)) return *step;
  }

  auto transaction = std::make_unique<Transaction>(session.TakeTransaction());
  DecideTracking(session, request);
  transaction->tracked = request.tracked;
  transaction->queue.ResolveDatabases(request.db, keyspace_->databases());
  if (!writes && !batch.has_pending_writes()) {
    return AnswerReadTransaction(batch, request, std::move(transaction));
  }
  LogQueuedScripts(*transaction, session.user());
  transaction->AppendRecord(&batch.pass.encoded);
  batch.pass.slow = batch.pass.slow || slow;
  request.transaction = std::move(transaction);
  request.state = RequestState::kExec;
  request.suppressed = session.TakeReplyGate() == SessionState::ReplyGate::kDrop;
  // Later commands may depend on session state that the transaction changes (SELECT …).
  for (const auto& queued : request.transaction->queue.commands()) {
    if (!queued.command->Is(commands::kWrite | commands::kReadOnly)) {
      ++batch.pass.next;
      return Step::kEndPass;
    }
  }
  return Step::kDone;
}

// Looks at all keys before it runs anything: its commands may do what cannot be done twice.
Executor::Step Executor::AnswerReadTransaction(Batch& batch, Request& request,
                                               std::unique_ptr<Transaction> transaction) {
  SessionState& session = batch.session();
  keyspace::DueKeys due(clock_);
  const StripeLock lock(*keyspace_, transaction->Stripes(),
                        transaction->slow() ? LockMode::kShared : LockMode::kSharedBriefly,
                        ThreadMayBlock());
  if (!lock.held()) {
    session.RestoreTransaction(std::move(*transaction));
    return HandOver(batch, request);
  }
  const AccessContext access = ReadAccess(&due);
  transaction->NoteExpired(*keyspace_, access);
  if (MustExpireFirst(batch, request, due)) {
    session.RestoreTransaction(std::move(*transaction));
    return ExpireFirst(batch, request, due);
  }
  Answer(batch, request, [&](ReplyWriter& reply) {
    CallTransaction(batch, *transaction, access, /*seed=*/0, reply);  // nothing in it writes
  });
  TellMonitorsOfExec(session);
  return Step::kDone;
}

bool Executor::RunTransaction(Batch& batch, Transaction& transaction, const AccessContext& access,
                              uint64_t seed, MayBlock may_block, ReplyWriter& reply) {
  const bool writes = transaction.queue.has_write();
  const StripeLock lock(*keyspace_, transaction.Stripes(),
                        writes ? LockMode::kExclusive : LockMode::kShared, may_block);
  if (!lock.held()) return false;
  CallTransaction(batch, transaction, access, seed, reply);
  TellMonitorsOfExec(batch.session());
  return true;
}

void Executor::TellMonitorsOfExec(const SessionState& session) {
  if (!monitors_->any()) [[likely]]
    return;
  const std::string_view args[] = {"exec"};
  TellMonitors(*commands::CommandTable::Get().Find(args), session, args);
}

void Executor::CallTransaction(Batch& batch, Transaction& transaction, const AccessContext& access,
                               uint64_t seed, ReplyWriter& reply) {
  SessionState& session = batch.session();
  const HoldingStripes holding;
  const SessionState::ExecutingTransaction executing(session);
  for (const Watch& watch : transaction.watches) {
    if (WatchedKeyChanged(*keyspace_, access, watch.Record())) {
      reply.NullArray();
      return;
    }
  }
  uint64_t writes = 0;
  const size_t begin = reply.buffer().size();
  const size_t parts = batch.outcome.deferred.parts();
  reply.Array(transaction.queue.size());
  std::vector<std::string_view> args;
  std::vector<keyspace::MissedKey> missed;
  for (const auto& queued : transaction.queue.commands()) {
    const Command& command = *queued.command;
    args.assign(queued.args.begin(), queued.args.end());
    reply.set_resp_version(session.resp_version());
    if (!queued.refusal.empty()) [[unlikely]] {
      stats_->Local().RecordError(queued.refusal);
      reply.Error(queued.refusal);
      continue;
    }
    if (command.Is(commands::kTransaction)) {  // UNWATCH
      reply.Ok();
      continue;
    }
    const bool write = command.Is(commands::kWrite);
    Timed(command, batch, args, reply, [&] {
      // A walk over all keys might have to begin anew.
      commands::DeferredReply* const deferred =
          command.Is(commands::kAllStripes) ? nullptr : &batch.outcome.deferred;
      if (write) {
        CallHandler(*keyspace_, command,
                    {.args = args,
                     .db = queued.db,
                     .access = access,
                     .seed = CommandSeed(seed, writes),
                     .client_id = session.id(),
                     .deferred = deferred},
                    reply);
      } else {
        CallRead(command, session, transaction.tracked,
                 {.args = args,
                  .db = queued.db,
                  .access = AccessFor(session, command, access, &missed),
                  .deferred = deferred},
                 reply);
        events_->OnKeysMissed(std::exchange(missed, {}));
      }
      return true;
    });
    writes += write;
    if (reply.buffer().size() - begin > session.reply_bytes_max()) [[unlikely]] {
      // The client is closed for it; what the transaction writes is written.
      session.OverflowReplies();
      batch.outcome.deferred.TakeBack(parts);
      reply.buffer().resize(begin);
      if (!transaction.queue.has_write()) return;
    }
  }
}

}  // namespace kiwi::request
