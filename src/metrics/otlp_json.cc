#include "metrics/otlp_json.h"

#include <spdlog/fmt/fmt.h>

#include <charconv>
#include <nlohmann/json.hpp>

#include "base/build.h"
#include "base/printable.h"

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

}  // namespace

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

}  // namespace kiwi::metrics
