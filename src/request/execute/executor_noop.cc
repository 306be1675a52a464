// Writes that turn out to change nothing.
#include "request/admission/command_kind.h"
#include "request/execute/executor.h"
#include "request/session/session_state.h"

namespace kiwi::request {

using commands::Args;
using commands::Command;
using commands::CommandTable;
using keyspace::LockMode;
using keyspace::StripeLock;
using protocol::ReplyWriter;

// Answers a write that changes nothing, such as SADD of a member that is there. It is no more than a read then,
// and needs neither the log nor the disk.
std::optional<Executor::Step> Executor::AnswerNoOpWrite(Batch& batch, Request& request) {
  const Command& command = *request.command;
  const Args args = batch.ArgsOf(request);
  if (!MayBeNoOp(command, args)) return std::nullopt;
  if (batch.has_pending_writes() || batch.wait.request == batch.pass.next) return std::nullopt;
  const bool reads_may_run = batch.pass.read_grant >= ReadGrant::kQuorum || node_->ReadAllowed();
  if (!reads_may_run || (command.Is(commands::kDenyOom) && OutOfMemory())) return std::nullopt;
  if (CurrentLoop() != nullptr && !IsShort(batch, request)) return HandOver(batch, request);
  SessionState& session = batch.session();
  const LockMode mode = IsFast(command, args) ? LockMode::kSharedBriefly : LockMode::kShared;
  const size_t begin = batch.outcome.replies.size();
  keyspace::DueKeys due(clock_);
  bool answered = false;
  {
    const StripeLock lock(*keyspace_, CommandTable::Stripes(command, args), mode, ThreadMayBlock());
    if (!lock.held()) return std::nullopt;
    const HoldingStripes holding;
    ReplyWriter reply(&batch.outcome.replies, request.resp_version);
    answered = commands::AnswerNoOp(
        *keyspace_, command,
        {.args = args, .db = request.db, .access = session.AccessFor(command, ReadAccess(&due))},
        reply);
  }
  if (!answered || !due.expired().empty()) {  // the log deletes what has expired
    batch.outcome.replies.resize(begin);
    return std::nullopt;
  }
  Record(command, batch, args, std::string_view(batch.outcome.replies).substr(begin),
         SharesLap(batch, batch.pass.next, batch.requests.size()));
  TellMonitors(command, session, args);
  MarkAnswered(batch, request, &batch.outcome.replies, begin);
  return Step::kDone;
}

}  // namespace kiwi::request
