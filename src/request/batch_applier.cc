#include "request/batch_applier.h"

#include <array>
#include <string>

#include "base/check.h"
#include "base/clock.h"
#include "base/thresholds.h"
#include "base/trace.h"
#include "clients/connection/push_queue.h"
#include "commands/core/runaways.h"
#include "engine/command_kind.h"
#include "engine/lookahead.h"
#include "engine/loop_role.h"
#include "engine/thread_state.h"
#include "keyspace/slot_states.h"
#include "keyspace/uploads.h"
#include "raft/node/replay_cost.h"

namespace kiwi::request {

using commands::Args;
using commands::Command;
using commands::CommandTable;
using keyspace::LockMode;
using keyspace::StripeLock;
using resp::ReplyWriter;

bool BatchApplier::ApplyBatch(raft::Proposal& proposal) {
  auto& batch = static_cast<Batch&>(proposal);
  engine::Applier& applier = parts_.applier;
  const TraceScope trace(batch.trace_id);
  // A forwarded write has no commit time, so use the current time.
  if (PassTimes& times = batch.outcome.times; times.sampled && times.log.committed == 0)
    times.log.committed = Ticks::Now();
  if (batch.watched.waits(Circuit::kLog))
    batch.watched.EndWait(Circuit::kLog, SystemClock().MonotonicNs());
  SessionState& session = batch.session();
  Pass& pass = batch.pass;
  const std::string& user = session.user().name;
  if (!applier.Holds(
          {.user = user, .digest = engine::GuardDigest(pass.log.user_digest, pass.slots_version)}))
      [[unlikely]] {
    std::string skipped;
    batch.AppendRecords(&skipped);
    applier.SkipRecords(skipped);
    parts_.runner.OnSkipped(batch, applier.DigestOfUser(user));
    return true;
  }
  if (session.login.provisional() && session.login.Refresh()) session.login.Confirm();
  const raft::LogIndex index = applier.access().log_index;
  session.NoteWrite(index);
  pass.timer.Restart();
  std::optional<keyspace::Uploads::Loan> loan;
  if (batch.requests.may_lend_input()) [[unlikely]]
    loan.emplace(parts_.keyspace).LendInput(batch.requests.ShareInput());

  const keyspace::Metadata& metadata = parts_.keyspace.metadata();
  const uint64_t metadata_version = metadata.version();
  for (size_t prepared = pass.applied.next; pass.applied.next < pass.next; ++pass.applied.next) {
    if (pass.applied.next == prepared) {
      const std::optional<size_t> end = LookAhead(batch, prepared);
      if (!end) return false;
      prepared = *end;
    }
    if (!ApplyRequest(batch, batch.requests[pass.applied.next])) return false;
    // Passing the batch delays its reply until any woken clients are served. A blocking command
    // that found nothing has no reply yet, so pass null for it.
    applier.EndRecord(pass.applied.found_nothing ? nullptr : &batch);
  }
  if (metadata.version() != metadata_version &&
      commands::CountRunaways(metadata, applier.access()) != 0)
    ++pass.applied.runaway_passes;
  if (!RemoveKeys(batch)) return false;
  parts_.runner.OnApplied(batch);
  return true;
}

// With tiering, the Fetcher has run before the batch was proposed, but values may have been spilled
// since.
std::optional<size_t> BatchApplier::LookAhead(const Batch& batch, size_t first) {
  // A prefetch does not speed up a single lookup, unless it overlaps with the start of a script.
  const Request& head = batch.requests[first];
  const bool is_script = head.state == RequestState::kWrite && head.command->Is(commands::kScript);
  if (batch.pass.next - first == 1 && !is_script && keyspace::Tier::Get() == nullptr)
    return batch.pass.next;
  engine::Lookahead keys(&parts_.keyspace, parts_.applier.may_block());
  size_t i = first;
  for (; i < batch.pass.next && !keys.full(); ++i) {
    const Request& request = batch.requests[i];
    if (request.state == RequestState::kExec) {
      keys.AddQueue(request.transaction->queue, request.db);
    } else if (request.state != RequestState::kAnswered) {
      // Without the key nothing is prefetched. A huge element would take long to hash.
      keys.AddCall(*request.command, batch.ArgsOf(request), request.db,
                   batch.IsUploaded(i) ? nullptr : request.hashed_key());
    }
  }
  return keys.Run() ? std::optional(i) : std::nullopt;
}

bool BatchApplier::ApplyRequest(Batch& batch, Request& request) {
  SessionState& session = batch.session();
  std::string& replies = batch.outcome.replies;
  const size_t begin = replies.size();
  const size_t parts = batch.outcome.deferred.parts();
  ReplyWriter reply = batch.outcome.WriterFor(request);
  if (request.suppressed || session.exceeded_limit() != ClientLimit::kNone) [[unlikely]]
    reply.DiscardAfter(begin + kMaxBytesAtOnce);
  switch (request.state) {
    case RequestState::kAnswered:
      batch.AppendEarlyReply(request);
      return true;
    case RequestState::kWrite:
      if (!ApplyWrite(batch, request, reply)) return false;
      break;
    case RequestState::kRead:
      if (session.exceeded_limit() != ClientLimit::kNone && request.command->Is(commands::kScript))
        return true;
      if (!ApplyRead(batch, request, reply)) return false;
      break;
    case RequestState::kExec:
      if (!ApplyExec(batch, request, reply)) return false;
      break;
    case RequestState::kWaiting:
      KIWI_CHECK(false, "a request of the pass was not executed");
  }
  // A script's reply can have any size, so check the output limit. Even if it is exceeded, the
  // remaining requests still run, because the other nodes apply their writes.
  if (replies.size() > kFastBytes || reply.refused()) [[unlikely]]
    session.CheckReplies(batch.outcome.memory, replies.size());
  if (request.suppressed || batch.pass.applied.found_nothing ||
      session.exceeded_limit() != ClientLimit::kNone) {
    batch.outcome.deferred.TakeBack(parts);
    replies.resize(begin);
  }
  return true;
}

// Applies the logged form of the command, as the other nodes do, but reports it in the form that
// the client sent.
bool BatchApplier::ApplyWrite(Batch& batch, const Request& request, ReplyWriter& reply) {
  const Args args = batch.LoggedArgsOf(request);
  const bool as_sent = request.logged_args.empty();
  CommandRecorder::Scope scope(&parts_.recorder, batch, Call::Of(batch, request), reply.buffer());
  const bool pops = batch.wait.request == batch.pass.applied.next;
  const bool ran = parts_.applier.RunWrite(
      {.command = as_sent ? *request.command : *CommandTable::Get().Find(args),
       .args = args,
       .db = static_cast<uint64_t>(request.db),
       .key = as_sent ? request.hashed_key() : nullptr,
       .client_id = batch.session().id(),
       .waiter = pops ? &batch.wait.logged : nullptr,
       .batch = &batch},
      reply, &batch.outcome.deferred);
  if (ran && !batch.pass.applied.found_nothing) scope.Finish(parts_.applier.access().log_index);
  return ran;
}

bool BatchApplier::ApplyRead(Batch& batch, const Request& request, ReplyWriter& reply) {
  const Call call = Call::Of(batch, request);
  const keyspace::AccessContext& access = parts_.applier.access();
  const MayBlock may_block = parts_.applier.may_block();
  const bool fast = engine::IsFast(call.command, call.args);
  // A net loop must not read a large value, so hand over to a thread that may block.
  if (may_block == MayBlock::kNo && !fast &&
      !engine::NamesSmallValues(parts_.keyspace, call.command, call.args, call.db, access)) {
    return false;
  }
  const StripeLock lock(parts_.keyspace, engine::StripesOfCall(call.command, call.args, call.key),
                        LockMode::kShared, may_block);
  if (!lock.held()) return false;
  const engine::HoldingStripes holding;
  std::optional<raft::ReplayTimer::Exclusion> not_replayed;
  if (!fast) not_replayed.emplace();  // Timing a fast read would cost as much as running it.
  if (call.command.Is(commands::kScript)) {
    parts_.scripts.RunInPlace(batch, request, call, access, reply);
    return true;
  }
  // All writes wait for this read, so it gets fewer steps than usual before it must defer its
  // reply.
  commands::DeferredReply& deferred = batch.outcome.deferred;
  if (!fast) deferred.set_steps_max(kShortCount);
  parts_.reads.Run(batch, call, access, &deferred, reply);
  deferred.set_steps_max(kMaxStepsAtOnce);
  return true;
}

bool BatchApplier::ApplyExec(Batch& batch, const Request& request, ReplyWriter& reply) {
  const engine::Transaction& transaction = *request.transaction;
  // The values may have grown since the transaction was proposed.
  if (parts_.applier.may_block() == MayBlock::kNo &&
      !transaction.IsShort(parts_.keyspace, parts_.applier.access()))
    return false;
  const auto run = [&](uint64_t seed, std::string_view refusal) {
    parts_.transactions.Run(batch, request, parts_.applier.access(), seed, reply, refusal);
  };
  if (transaction.queue.has_write()) {
    const auto encode = [&transaction] {
      std::string record;
      transaction.AppendRecord(&record);
      return record;
    };
    return parts_.applier.RunTransactionRecord(transaction.Stripes(), transaction.FirstStripes(),
                                               encode, run);
  }
  // A transaction without writes has no record, so the other nodes never see it.
  const StripeLock lock(parts_.keyspace, transaction.Stripes(), LockMode::kShared,
                        parts_.applier.may_block());
  if (lock.held()) run(/*seed=*/0, /*refusal=*/{});
  return lock.held();
}

// Applies the records at the end of a pass that remove expired keys (Batch::RemoveFirst).
bool BatchApplier::RemoveKeys(Batch& batch) {
  Pass& pass = batch.pass;
  std::array<std::string_view, 2> storage;
  for (; pass.applied.next - pass.next < pass.log.removals.size(); ++pass.applied.next) {
    const Removal& removal = pass.log.removals[pass.applied.next - pass.next];
    const Args args = removal.Args(&storage);
    if (!parts_.applier.RunUnanswered({.command = *CommandTable::Get().Find(args),
                                       .args = args,
                                       .db = static_cast<uint64_t>(removal.db)}))
      return false;
    parts_.keyspace.TellRecordApplied();
  }
  return true;
}

// Wakes the receivers of push messages. A net loop does so at the end of its iteration.
void BatchApplier::OnApplied() {
  if (engine::CurrentLoop() == nullptr) connection::PushQueue::Wake();
}

bool BatchApplier::FansOut(const Command& command, Args args) const {
  return parts_.pubsub.FansOut(commands::PublishedKind(command), args[1]);
}

void BatchApplier::OnPop(const Command& command, Args args, const keyspace::Db& db,
                         const raft::Waiter& waiter, raft::Proposal* proposal,
                         std::string_view reply) {
  auto* const batch = static_cast<Batch*>(proposal);
  const bool waits = parts_.blocking.OnPopApplied({command, args, db}, waiter, batch, reply);
  if (batch != nullptr) batch->pass.applied.found_nothing = waits;
}

void BatchApplier::RunWoken(Batch* cause) {
  for (Batch* const woken : parts_.blocked.TakeServable(parts_.applier.clock().now_ms))
    parts_.runner.RunWoken(*woken, cause);
}

}  // namespace kiwi::request
