// Times and traces the batches of one connection. Three kinds of batches are measured:
//
// - One batch in sixteen is timed for the histograms of stats.h.
// - A batch with an id from CLIENT TRACE writes a log line at each step (base/trace.h).
// - A batch that has a W3C traceparent, or is sampled for export, gets an OpenTelemetry span with a
//   child for each stage (base/trace.h). The attributes follow the conventions for databases. They
//   never include an argument or a reply, so no key, value or password leaves the server.
#pragma once

#include <cstdint>
#include <memory>

#include "base/clock.h"
#include "base/trace.h"
#include "request/batch/batch.h"
#include "request/batch/stats.h"

namespace kiwi::request {

// Only the session's loop may call the methods, and only while the session owns the batch.
class BatchTracer {
 public:
  // The arguments must outlive this object.
  BatchTracer(Batch* batch, StageStats* stages);
  ~BatchTracer();  // Ends an open span.
  BatchTracer(const BatchTracer&) = delete;
  BatchTracer& operator=(const BatchTracer&) = delete;

  // Decides whether the next batch is timed.
  void BeforeParsing() {
    picked_ = batches_ % kTimedBatches == 0;
    batch_.outcome.times.sampled = picked_;
    if (picked_) batch_.outcome.times.begun = Ticks::Now();
  }
  // Decides whether the batch, which is not empty, is traced.
  void AfterParsing() {
    if (batch_.session().trace_id() != nullptr || Spans().Sample()) [[unlikely]]
      BeginTrace();
    ++batches_;
  }
  // Reports a finished pass. `answered` is true if all replies of the batch are written.
  void AfterPass(bool answered) {
    if (batch_.outcome.times.sampled) FinishStages();
    if (answered && span_ != nullptr) EndSpan();
  }
  // Returns true if this batch was picked as a timing sample.
  bool picked() const { return picked_; }

 private:
  static constexpr uint8_t kTimedBatches = 16;
  struct OpenSpan;

  void BeginTrace();
  void BeginSpan(const SpanContext& parent);
  void AddStageSpans(const StageDurations& stages);
  void EndSpan();
  void FinishStages();
  void RecordStages(const StageDurations& stages);

  Batch& batch_;
  StageStats& stages_;
  std::unique_ptr<OpenSpan> span_;
  uint8_t batches_;
  bool picked_ = false;
};

}  // namespace kiwi::request
