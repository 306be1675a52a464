#include "metrics/otlp_exporter.h"

#include <spdlog/fmt/fmt.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <charconv>
#include <chrono>
#include <cstddef>
#include <nlohmann/json.hpp>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/build.h"
#include "base/clock.h"
#include "base/log.h"
#include "base/text.h"
#include "base/trace.h"

namespace kiwi::metrics {
namespace {

using Json = nlohmann::json;

constexpr int kOtlpStatusError = 2;
constexpr size_t kAttributeBytesMax = 1024;

// Integers of 64 bits are strings in this encoding.
Json EncodeAttributes(const Span::Attributes& attributes) {
  Json list = Json::array();
  for (const auto& [name, value] : attributes) {
    Json& item = list.emplace_back();
    item["key"] = name;
    if (const int64_t* const number = std::get_if<int64_t>(&value)) {
      item["value"]["intValue"] = std::to_string(*number);
    } else {
      item["value"]["stringValue"] = Printable(std::get<std::string>(value), kAttributeBytesMax);
    }
  }
  return list;
}

Json EncodeSpan(const Span& span) {
  Json out;
  out["traceId"] = fmt::format("{:016x}{:016x}", span.context.trace_high, span.context.trace_low);
  out["spanId"] = fmt::format("{:016x}", span.context.span);
  if (span.parent != 0) out["parentSpanId"] = fmt::format("{:016x}", span.parent);
  out["name"] = span.name;
  out["kind"] = static_cast<int>(span.kind);
  out["startTimeUnixNano"] = std::to_string(span.start_unix_ns);
  out["endTimeUnixNano"] = std::to_string(span.end_unix_ns);
  Span::Attributes attributes = span.attributes;
  if (!span.error_type.empty()) {
    attributes.emplace_back("error.type", span.error_type);
    out["status"]["code"] = kOtlpStatusError;
  }
  out["attributes"] = EncodeAttributes(attributes);
  return out;
}

// Returns an ExportTraceServiceRequest. `resource` describes the node that made the spans.
std::string EncodeOtlpSpans(const Span::Attributes& resource, std::span<const Span> spans) {
  Json request;
  Json& node = request["resourceSpans"][0];
  node["resource"]["attributes"] = EncodeAttributes(resource);
  Json& scope = node["scopeSpans"][0];
  scope["scope"]["name"] = "kiwi";
  scope["scope"]["version"] = kKiwiVersion;
  for (const Span& span : spans) scope["spans"].push_back(EncodeSpan(span));
  return request.dump(-1, ' ', false, Json::error_handler_t::replace);
}

// Returns how many spans an ExportTraceServiceResponse rejects, or 0 if the text is not one.
size_t CountRejectedSpans(std::string_view response) {
  const Json parsed = Json::parse(response, nullptr, /*allow_exceptions=*/false);
  const auto partial = parsed.find("partialSuccess");
  if (partial == parsed.end()) return 0;
  const auto rejected = partial->find("rejectedSpans");
  if (rejected == partial->end()) return 0;
  if (rejected->is_number_unsigned()) return rejected->get<size_t>();
  size_t count = 0;
  if (const auto* const text = rejected->get_ptr<const std::string*>()) {
    std::from_chars(text->data(), text->data() + text->size(), count);
  }
  return count;
}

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
