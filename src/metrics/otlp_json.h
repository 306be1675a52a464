// Writes and reads the messages of OTLP in its JSON encoding:
// https://opentelemetry.io/docs/specs/otlp/#json-protobuf-encoding
#pragma once

#include <cstddef>
#include <span>
#include <string>
#include <string_view>

#include "base/span.h"

namespace kiwi::metrics {

// Returns an ExportTraceServiceRequest. `resource` describes the node that made the spans.
std::string EncodeOtlpSpans(const Span::Attributes& resource, std::span<const Span> spans);
// Returns how many spans an ExportTraceServiceResponse rejects, or 0 if the text is not one.
size_t CountRejectedSpans(std::string_view response);

}  // namespace kiwi::metrics
