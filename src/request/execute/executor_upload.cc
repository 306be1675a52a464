// Writes with large arguments, which go into the log ahead of the command (large_args.h).
#include <optional>
#include <utility>

#include "request/execute/executor.h"
#include "request/execute/large_args.h"

namespace kiwi::request {

// Empty: the command has no large arguments, and is logged like any other.
std::optional<Executor::Step> Executor::UploadFirst(Batch& batch, const Request& request) {
  std::shared_ptr<LargeArgs> large = LargeArgs::Of(*request.command, batch.ArgsOf(request));
  if (large == nullptr) return std::nullopt;
  // Earlier requests are applied and answered first.
  if (batch.has_pending_writes() || !batch.outcome.replies.empty()) return Step::kEndPass;
  batch.large_args = std::move(large);
  batch.large_request = batch.pass.next;
  return Step::kUpload;
}

Executor::Step Executor::LogUploaded(Batch& batch, Request& request) {
  const LargeArgs& large = *batch.large_args;
  for (const LargeArgs::Argument& argument : large.arguments) {
    batch.requests.ReplaceArg(request, argument.place, argument.beginning);
  }
  if (!large.error.empty()) return Refuse(batch, request, large.error);
  raft::AppendCommand(static_cast<uint64_t>(request.db), large.logged, &batch.pass.encoded);
  request.state = RequestState::kWrite;
  request.suppressed = batch.session().TakeReplyGate() == SessionState::ReplyGate::kDrop;
  batch.pass.slow = true;
  return Step::kDone;
}

}  // namespace kiwi::request
