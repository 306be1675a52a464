#include "request/execute/write_path.h"

#include <memory>
#include <utility>

#include "base/thresholds.h"
#include "raft/node/entry_codec.h"
#include "request/admission/command_kind.h"
#include "request/admission/errors.h"
#include "request/execute/large_args.h"

namespace kiwi::request {

Step WritePath::Execute(Batch& batch, Request& request) {
  // As in Redis, a full server refuses a write even if it would change nothing.
  const bool needs_memory = batch.NeedsMemory(request);
  if (request.command->spec->no_op.answer != nullptr && !(needs_memory && memory_->Exceeded())) {
    if (const std::optional<Step> step = reads_->AnswerNoOpWrite(batch, request)) return *step;
  }
  if (const std::optional<Step> step = admission_->AdmitSize(batch, request, 0)) return *step;
  if (needs_memory) {
    if (const std::optional<Step> step = memory_->Reserve(batch, request)) return *step;
    if (request.out_of_memory) return recorder_->Reject(batch, request, kOutOfMemoryError);
  }
  if (const std::optional<Step> step = BeginUpload(batch, request)) return *step;
  return Log(batch, request);
}

// Returns nullopt if the request has no large arguments.
std::optional<Step> WritePath::BeginUpload(Batch& batch, const Request& request) {
  if (batch.requests.bytes_held() < kUploadBytesMin) return std::nullopt;
  std::shared_ptr<LargeArgs> large = LargeArgs::Of(*request.command, batch.ArgsOf(request));
  if (large == nullptr) return std::nullopt;
  // Earlier requests are applied and answered first.
  if (batch.has_pending_writes() || !batch.outcome.replies.empty()) return Step::kEndPass;
  large->keeps_input = recorder_->monitored();
  batch.large_args = std::move(large);
  batch.large_request = batch.pass.next;
  return Step::kUpload;
}

Step WritePath::FinishUpload(Batch& batch, Request& request) {
  const LargeArgs& large = *batch.large_args;
  if (!large.error.empty()) return recorder_->Reject(batch, request, large.error);
  request.logged_args = large.logged;
  batch.pass.slow = true;
  return Log(batch, request);
}

Step WritePath::Log(Batch& batch, Request& request) {
  raft::AppendCommand(static_cast<uint64_t>(request.db), batch.LoggedArgsOf(request),
                      batch.NextRecord());
  batch.pass.slow |= !IsFast(*request.command, batch.ArgsOf(request));
  batch.LeaveToApplier(request, RequestState::kWrite);
  // A blocking command may find nothing and wait again, so it must be the last request of its pass.
  return batch.next_blocks() ? batch.EndPassAfterRequest() : Step::kDone;
}

}  // namespace kiwi::request
