#include "monitoring/otlp_exporter.h"

#include <curl/curl.h>
#include <spdlog/fmt/fmt.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cctype>
#include <charconv>
#include <chrono>
#include <cstddef>
#include <nlohmann/json.hpp>
#include <span>
#include <sstream>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/build.h"
#include "base/clock.h"
#include "base/function_ref.h"
#include "base/log.h"
#include "base/text.h"
#include "base/trace.h"

namespace kiwi::monitoring {

// --- OtlpClient ---

struct OtlpAnswer {
  long status = 0;               // 0 if the collector has not answered.
  curl_off_t retry_after_s = 0;  // The pause that the collector asks for.
  std::string body;
  // Empty if a complete response arrived. Never includes text sent by the collector.
  std::string error;
};

// Posts requests to a collector over HTTP or HTTPS, with libcurl. It follows no redirects, uses no
// proxy, and limits the duration of a request and the size of the response. Not thread-safe.
class OtlpClient {
 public:
  // Returns kConfig if the target is malformed. It does not connect yet.
  static Result<std::unique_ptr<OtlpClient>> Create(const OtlpTarget& target);
  ~OtlpClient();

  // Gives up within 50 ms once `cancelled` returns true.
  OtlpAnswer Post(std::string_view json, FunctionRef<bool()> cancelled);

 private:
  struct Handles;
  OtlpClient();
  Status SetUrl(const std::string& url);
  Status SetHeaders(std::string_view headers);

  const std::unique_ptr<Handles> curl_;
};

namespace {

constexpr long kOtlpTimeoutMs = 10'000;
constexpr int kOtlpPollMs = 50;
constexpr size_t kOtlpAnswerBytesMax = 16 << 10;

// Returns a part of the URL, or an empty string if it has none.
std::string UrlPart(CURLU* url, CURLUPart part) {
  char* text = nullptr;
  if (curl_url_get(url, part, &text, 0) != CURLUE_OK) return {};
  std::string copy(text);
  curl_free(text);
  return copy;
}

// Removes the blanks around `text`, and decodes %20 and the like.
std::string DecodeHeaderPart(std::string text) {
  text.erase(0, text.find_first_not_of(' '));
  text.erase(text.find_last_not_of(' ') + 1);
  int size = 0;
  char* const decoded = curl_easy_unescape(nullptr, text.c_str(), 0, &size);
  text = decoded == nullptr ? "" : std::string(decoded, static_cast<size_t>(size));
  curl_free(decoded);
  return text;
}

bool IsHeader(std::string_view name, std::string_view value) {
  const auto in_name = [](unsigned char c) { return std::isalnum(c) != 0 || c == '-' || c == '_'; };
  const auto in_value = [](unsigned char c) { return std::iscntrl(c) == 0; };
  return !name.empty() && !value.empty() && std::ranges::all_of(name, in_name) &&
         std::ranges::all_of(value, in_value);
}

// libcurl's write callback. Appends to `body`, and returns 0 to abort the request if the answer is
// too large.
size_t KeepAnswer(char* bytes, size_t /*unit*/, size_t size, void* body) {
  std::string& kept = *static_cast<std::string*>(body);
  if (kept.size() + size > kOtlpAnswerBytesMax) return 0;
  kept.append(bytes, size);
  return size;
}

}  // namespace

struct OtlpClient::Handles {
  Handles() = default;
  Handles(const Handles&) = delete;
  Handles& operator=(const Handles&) = delete;
  ~Handles() {
    curl_easy_cleanup(easy);
    curl_multi_cleanup(multi);
    curl_slist_free_all(headers);
    curl_url_cleanup(url);
  }

  CURL* const easy = curl_easy_init();
  CURLM* const multi = curl_multi_init();
  CURLU* const url = curl_url();
  curl_slist* headers = nullptr;
};

OtlpClient::OtlpClient() : curl_(std::make_unique<Handles>()) {}
OtlpClient::~OtlpClient() = default;

Result<std::unique_ptr<OtlpClient>> OtlpClient::Create(const OtlpTarget& target) {
  std::unique_ptr<OtlpClient> client(new OtlpClient);
  CURL* const easy = client->curl_->easy;
  if (easy == nullptr || client->curl_->multi == nullptr) {
    return Status(StatusCode::kUnavailable, "cannot initialise libcurl for tracing.endpoint");
  }
  KIWI_RETURN_IF_ERROR(client->SetUrl(target.url));
  KIWI_RETURN_IF_ERROR(client->SetHeaders(target.headers));
  if (!target.ca_cert_file.empty()) {
    if (access(target.ca_cert_file.c_str(), R_OK) != 0) {
      return Status(StatusCode::kConfig, "cannot read tracing.ca-cert-file " + target.ca_cert_file);
    }
    curl_easy_setopt(easy, CURLOPT_CAINFO, target.ca_cert_file.c_str());
    curl_easy_setopt(easy, CURLOPT_CAPATH, static_cast<const char*>(nullptr));
  }
  curl_easy_setopt(easy, CURLOPT_PROXY, "");
  curl_easy_setopt(easy, CURLOPT_USERAGENT, "kiwi");
  curl_easy_setopt(easy, CURLOPT_NOSIGNAL, 1L);
  curl_easy_setopt(easy, CURLOPT_TIMEOUT_MS, kOtlpTimeoutMs);
  curl_easy_setopt(easy, CURLOPT_QUICK_EXIT, 1L);  // On abort, do not wait for a DNS lookup.
  curl_easy_setopt(easy, CURLOPT_WRITEFUNCTION, KeepAnswer);
  return client;
}

Status OtlpClient::SetUrl(const std::string& url) {
  const bool parsed = curl_url_set(curl_->url, CURLUPART_URL, url.c_str(), 0) == CURLUE_OK;
  const std::string scheme = UrlPart(curl_->url, CURLUPART_SCHEME);
  if (!parsed || (scheme != "http" && scheme != "https")) {
    return {StatusCode::kConfig,
            "tracing.endpoint must be a URL such as http://127.0.0.1:4318 or https://…"};
  }
  if (!UrlPart(curl_->url, CURLUPART_PASSWORD).empty() ||
      !UrlPart(curl_->url, CURLUPART_USER).empty()) {
    return {StatusCode::kConfig,
            "tracing.endpoint is not kept secret: put the credentials into tracing.headers"};
  }
  if (UrlPart(curl_->url, CURLUPART_PATH) == "/") {
    curl_url_set(curl_->url, CURLUPART_PATH, "/v1/traces", 0);
  }
  curl_easy_setopt(curl_->easy, CURLOPT_URL, UrlPart(curl_->url, CURLUPART_URL).c_str());
  return {};
}

Status OtlpClient::SetHeaders(std::string_view headers) {
  const auto add = [this](const std::string& line) {
    curl_->headers = curl_slist_append(curl_->headers, line.c_str());
  };
  add("Content-Type: application/json");
  add("Expect:");  // Keeps libcurl from waiting for "100 Continue".
  std::istringstream list{std::string(headers)};
  for (std::string item; std::getline(list, item, ',');) {
    const size_t equals = item.find('=');
    std::string name = DecodeHeaderPart(item.substr(0, equals));
    const std::string value = DecodeHeaderPart(item.substr(equals + 1));
    if (equals == std::string::npos || !IsHeader(name, value)) {
      return {StatusCode::kConfig, "tracing.headers must have the form name=value,name=value"};
    }
    add(name.append(": ").append(value));
  }
  curl_easy_setopt(curl_->easy, CURLOPT_HTTPHEADER, curl_->headers);
  return {};
}

OtlpAnswer OtlpClient::Post(std::string_view json, FunctionRef<bool()> cancelled) {
  OtlpAnswer answer;
  curl_easy_setopt(curl_->easy, CURLOPT_POSTFIELDSIZE, static_cast<long>(json.size()));
  curl_easy_setopt(curl_->easy, CURLOPT_POSTFIELDS, json.data());
  curl_easy_setopt(curl_->easy, CURLOPT_WRITEDATA, &answer.body);
  curl_multi_add_handle(curl_->multi, curl_->easy);
  int running = 0;
  while (curl_multi_perform(curl_->multi, &running) == CURLM_OK && running > 0 && !cancelled()) {
    curl_multi_poll(curl_->multi, nullptr, 0, kOtlpPollMs, nullptr);
  }
  int left = 0;
  const CURLMsg* const done = curl_multi_info_read(curl_->multi, &left);
  const CURLcode result = done != nullptr ? done->data.result : CURLE_OPERATION_TIMEDOUT;
  if (result != CURLE_OK) answer.error = curl_easy_strerror(result);
  curl_easy_getinfo(curl_->easy, CURLINFO_RESPONSE_CODE, &answer.status);
  curl_easy_getinfo(curl_->easy, CURLINFO_RETRY_AFTER, &answer.retry_after_s);
  curl_multi_remove_handle(curl_->multi, curl_->easy);
  return answer;
}

// --- OtlpExporter ---

namespace {

using Json = nlohmann::json;

constexpr int kOtlpStatusError = 2;
constexpr size_t kAttributeBytesMax = 1024;

// Encodes attributes in OTLP's JSON form, in which 64-bit integers are strings.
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

// Returns the number of rejected spans that an ExportTraceServiceResponse reports, or 0 if
// `response` is not such a message.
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
constexpr int64_t kRetryAfterSMax = 300;

// Returns true if the collector did not answer (status 0), or if the OTLP specification lists the
// HTTP status as retryable.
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

OtlpExporter::~OtlpExporter() { Stop(); }

Status OtlpExporter::Start(uint64_t node_id) {
  if (options_.target.url.empty()) return {};
  KIWI_ASSIGN_OR_RETURN(client_, OtlpClient::Create(options_.target));
  resource_ = DescribeNode(options_.service_name, node_id);
  KIWI_RETURN_IF_ERROR(thread_.StartLoop([this] { Run(); }));
  queue_->SetEnabled(true);
  return {};
}

void OtlpExporter::Stop() {
  if (client_ == nullptr || thread_.stopping()) return;
  queue_->SetEnabled(false);
  deadline_ns_ = SystemClock().MonotonicNs() + kLastExportMs * 1'000'000;
  thread_.Stop();
}

// The thread polls the queue, so that adding a span never has to wake it.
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
  const auto pause = [this](const OtlpAnswer& refusal, int64_t ms_min) {
    const int64_t asked_s = std::clamp<int64_t>(refusal.retry_after_s, 0, kRetryAfterSMax);
    return thread_.Sleep(std::chrono::milliseconds(std::max(ms_min, asked_s * 1000)));
  };
  OtlpAnswer answer = post();
  for (const int64_t pause_ms : kRetryPausesMs) {
    if (!IsRetryable(answer.status) || !pause(answer, pause_ms)) break;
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
  if (IsRetryable(answer.status)) pause(answer, 0);  // Retry-After also holds for the next spans.
}

bool OtlpExporter::overdue() const { return SystemClock().MonotonicNs() >= deadline_ns_; }

void OtlpExporter::AddStats(metrics::Report& out) const {
  const metrics::Rows rows(out, metrics::kPageRuntime);
  if (!rows) return;
  rows.Counter({"kiwi_spans_exported_total", "Spans that the collector has accepted."},
               exported_.load());
  rows.Counters({"kiwi_spans_dropped_total",
                 "Spans that were dropped, by reason: overflow (the queue was full) or export (the "
                 "collector refused them or was unreachable)."},
                [this](metrics::Samples& samples) {
                  samples.Add({{"reason", "overflow"}}, queue_->dropped());
                  samples.Add({{"reason", "export"}}, failed_.load());
                });
  rows.Gauge({"kiwi_spans_queued", "Spans that wait for the exporter."}, queue_->size());
}

}  // namespace kiwi::monitoring
