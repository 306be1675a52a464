// Makes the span of a sampled batch (base/trace.h), and a child span for each of its stages. The
// attributes follow OpenTelemetry's conventions for databases. They never include an argument or a
// reply, so neither keys nor values nor passwords leave the server.
#pragma once

#include <cstdint>
#include <memory>
#include <string_view>

#include "base/trace.h"

namespace kiwi::connection {
struct ClientEndpoint;
}

namespace kiwi::request {

class Requests;
struct StageDurations;

// Only the owner of the batch may use its span.
class RequestSpan {
 public:
  // Begins a child of `parent` for parsed requests on the database `db`. Returns null if the parent
  // is not sampled, or the only request is CLIENT TRACE.
  static std::unique_ptr<RequestSpan> Begin(const SpanContext& parent, const Requests& requests,
                                            int db, const connection::ClientEndpoint& endpoint);

  explicit RequestSpan(Span span);
  ~RequestSpan();  // Ends the span, and queues it.
  RequestSpan(const RequestSpan&) = delete;
  RequestSpan& operator=(const RequestSpan&) = delete;

  const SpanContext& context() const { return span_.context; }
  // Marks the span as failed with the first word of `error`, unless it has failed before.
  void NoteError(std::string_view error);
  // Queues the stages of a pass that has just ended.
  void AddStages(const StageDurations& stages);

 private:
  int64_t NowUnixNs() const;

  Span span_;
  const uint64_t start_ticks_;
  int passes_ = 0;
};

}  // namespace kiwi::request
