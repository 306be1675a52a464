#include "metrics/otlp_exporter.h"

#include <unistd.h>

#include <algorithm>
#include <array>
#include <chrono>
#include <utility>
#include <vector>

#include "base/build.h"
#include "base/clock.h"
#include "base/log.h"
#include "metrics/otlp_json.h"

namespace kiwi::metrics {
namespace {

constexpr size_t kSpansPerExport = 512;
constexpr int64_t kExportIntervalMs = 200;
constexpr int64_t kLastExportMs = 200;
constexpr std::array<int64_t, 2> kRetryPausesMs = {500, 2000};

// OTLP lists the answers after which a request may be repeated.
bool IsRetryable(long status) {
  return status == 0 || status == 429 || (status >= 502 && status <= 504);
}

Span::Attributes DescribeNode(const std::string& service_name, uint64_t node_id) {
  std::array<char, 256> host = {};
  (void)gethostname(host.data(), host.size() - 1);
  return {{"service.name", service_name},
          {"service.version", std::string(kKiwiVersion)},
          {"service.instance.id", std::to_string(node_id)},
          {"host.name", std::string(host.data())}};
}

}  // namespace

Status CheckTracing(const TracingOptions& options) {
  return options.target.url.empty() ? Status() : OtlpClient::Create(options.target).status();
}

OtlpExporter::OtlpExporter(TracingOptions options, SpanQueue* queue)
    : options_(std::move(options)), queue_(queue) {}

Status OtlpExporter::Start(uint64_t node_id) {
  if (options_.target.url.empty()) return {};
  KIWI_ASSIGN_OR_RETURN(client_, OtlpClient::Create(options_.target));
  resource_ = DescribeNode(options_.service_name, node_id);
  KIWI_RETURN_IF_ERROR(thread_.StartLoop("kiwi-spans", [this] { Run(); }));
  queue_->SetEnabled(true);
  return {};
}

void OtlpExporter::Stop() {
  if (client_ == nullptr || thread_.stopping()) return;
  queue_->SetEnabled(false);
  deadline_ns_ = SystemClock().MonotonicNs() + kLastExportMs * 1'000'000;
  thread_.Stop();
}

// The thread polls, so that adding a span never costs a wake-up.
void OtlpExporter::Run() {
  for (bool running = true; running;) {
    running = thread_.Sleep(std::chrono::milliseconds(kExportIntervalMs));
    for (bool more = true; more && !overdue();) {
      const std::vector<Span> spans = queue_->Take(kSpansPerExport);
      if (!spans.empty()) Export(spans);
      more = spans.size() == kSpansPerExport;
    }
  }
}

void OtlpExporter::Export(std::span<const Span> spans) {
  const std::string request = EncodeOtlpSpans(resource_, spans);
  const auto post = [&] { return client_->Post(request, [this] { return overdue(); }); };
  OtlpAnswer answer = post();
  for (const int64_t pause_ms : kRetryPausesMs) {
    if (!IsRetryable(answer.status) || !thread_.Sleep(std::chrono::milliseconds(pause_ms))) break;
    answer = post();
  }
  const bool accepted = answer.status / 100 == 2 && answer.error.empty();
  const size_t failed =
      accepted ? std::min(CountRejectedSpans(answer.body), spans.size()) : spans.size();
  exported_ += spans.size() - failed;
  failed_ += failed;
  if (failed > 0 && warnings_.Due()) {
    KIWI_LOG(kWarn, "cannot export spans to tracing.endpoint spans={} http_status={} error=\"{}\"",
             failed, answer.status,
             answer.error.empty() ? "the collector refused them" : answer.error);
  }
}

bool OtlpExporter::overdue() const { return SystemClock().MonotonicNs() >= deadline_ns_; }

}  // namespace kiwi::metrics
