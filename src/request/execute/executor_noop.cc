// Writes that turn out to change nothing.
#include "request/admission/command_kind.h"
#include "request/execute/executor.h"
#include "request/session/session_state.h"

namespace kiwi::server {

using commands::Args;
using commands::Command;
using commands::CommandTable;
using keyspace::LockMode;
using keyspace::ShardLock;
using protocol::ReplyWriter;

// Answers a write that changes nothing, such as SADD of a member that is there. It is no more than a read then,
// and needs neither the log nor the disk.
std::optional<Executor::Step> Executor::AnswerIdleWrite(Batch& batch, Item& item) {
  const Command& command = *item.command;
  const Args args = batch.ArgsOf(item);
  if (!MayBeIdle(command, args)) return std::nullopt;
  if (batch.has_pending_writes() || batch.wait.item == batch.pass.next) return std::nullopt;
  const bool reads_may_run = batch.pass.read_grant >= ReadGrant::kQuorum || node_->ReadAllowed();
  if (!reads_may_run || (command.Is(commands::kDenyOom) && OutOfMemory())) return std::nullopt;
  if (CurrentLoop() != nullptr && !IsShort(batch, item)) return HandOver(batch, item);
  SessionState& session = batch.session();
  const LockMode mode = IsFast(command, args) ? LockMode::kSharedBriefly : LockMode::kShared;
  const size_t begin = batch.outcome.replies.size();
  keyspace::DueKeys due(clock_);
  bool answered = false;
  {
    const ShardLock lock(*keyspace_, CommandTable::Shards(command, args), mode, ThreadMayBlock());
    if (!lock.held()) return std::nullopt;
    const HoldingShards holding;
    ReplyWriter reply(&batch.outcome.replies, item.resp_version);
    answered = commands::AnswerIdle(
        *keyspace_, command,
        {.args = args, .db = item.db, .moment = session.MomentFor(command, ReadMoment(&due))},
        reply);
  }
  if (!answered || !due.expired().empty()) {  // the log deletes what has expired
    batch.outcome.replies.resize(begin);
    return std::nullopt;
  }
  Record(command, batch, args, std::string_view(batch.outcome.replies).substr(begin),
         SharesLap(batch, batch.pass.next, batch.requests.size()));
  TellMonitors(command, session, args);
  MarkAnswered(batch, item, &batch.outcome.replies, begin);
  return Step::kDone;
}

}  // namespace kiwi::server
