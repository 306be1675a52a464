// Encodes single writes as log records. The batch runner proposes the records of a pass together.
#pragma once

#include <optional>

#include "request/admission/admission.h"
#include "request/admission/memory_limiter.h"
#include "request/batch.h"
#include "request/execute/command_recorder.h"
#include "request/execute/read_path.h"

namespace kiwi::request {

// The class is thread-safe. Only the owner of a batch may pass it in.
class WritePath {
 public:
  // The collaborators must outlive every call.
  WritePath(Admission* admission, MemoryLimiter* memory, ReadPath* reads, CommandRecorder* recorder)
      : admission_(admission), memory_(memory), reads_(reads), recorder_(recorder) {}

  // Logs an admitted write, unless it changes nothing or does not fit.
  Step Execute(Batch& batch, Request& request);
  // Continues a write for which Execute returned kUpload.
  Step FinishUpload(Batch& batch, Request& request);
  // Adds the request's record to the pass. The caller has reserved its memory.
  static Step Log(Batch& batch, Request& request);

 private:
  std::optional<Step> BeginUpload(Batch& batch, const Request& request);

  Admission* const admission_;
  MemoryLimiter* const memory_;
  ReadPath* const reads_;
  CommandRecorder* const recorder_;
};

}  // namespace kiwi::request
