// Sends queued spans to an OpenTelemetry collector, on a dedicated thread. A slow collector delays
// only this thread: the queue then fills up, and further spans are dropped.
#pragma once

#include <atomic>
#include <cstdint>
#include <limits>
#include <memory>
#include <span>
#include <string>

#include "base/log.h"
#include "base/metrics/report.h"
#include "base/runtime/service.h"
#include "base/status.h"
#include "base/trace.h"

namespace kiwi::monitoring {

class OtlpClient;

struct OtlpTarget {
  std::string url;  // The path defaults to /v1/traces.
  // HTTP headers, formatted like OTEL_EXPORTER_OTLP_HEADERS. Treat as a secret.
  std::string headers;
  std::string ca_cert_file;  // If empty, the system's CAs are trusted.
};

struct TracingOptions {
  OtlpTarget target;  // Without a URL, tracing is disabled.
  std::string service_name = "kiwi";
};

// Returns the error with which OtlpExporter::Start would refuse the options.
Status CheckTracing(const TracingOptions& options);

// Start and Stop must be called from one thread. Any thread may call AddStats.
class OtlpExporter {
 public:
  // The queue must outlive the exporter.
  OtlpExporter(TracingOptions options, SpanQueue* queue);
  ~OtlpExporter();  // Calls Stop.
  OtlpExporter(const OtlpExporter&) = delete;
  OtlpExporter& operator=(const OtlpExporter&) = delete;

  // If the options name a collector, starts exporting and enables the span queue.
  Status Start(uint64_t node_id);
  // Spends at most a quarter of a second sending the remaining spans.
  void Stop();

  void AddStats(metrics::Report& out) const;

 private:
  static constexpr int64_t kNever = std::numeric_limits<int64_t>::max();

  void Run();
  void Export(std::span<const Span> spans);
  bool overdue() const;

  const TracingOptions options_;
  SpanQueue* const queue_;
  Span::Attributes resource_;
  std::unique_ptr<OtlpClient> client_;
  LogLimiter warnings_{60'000};
  std::atomic<uint64_t> exported_{0};
  std::atomic<uint64_t> failed_{// Spans that the collector refused or never received.
                                0};
  std::atomic<int64_t> deadline_ns_{kNever};  // Set by Stop.
  runtime::Service thread_{"kiwi-spans"};
};

}  // namespace kiwi::monitoring
