#include "base/span.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <charconv>
#include <iterator>

#include "base/random.h"

namespace kiwi {
namespace {

// The fields are the version, the trace id, the span id and the flags.
constexpr std::string_view kTraceParentForm =
    "xx-xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx-xxxxxxxxxxxxxxxx-xx";

bool FitsTraceParentForm(char form, char c) {
  return form == '-' ? c == '-' : (c >= '0' && c <= '9') || (c >= 'a' && c <= 'f');
}

}  // namespace

std::optional<SpanContext> ParseTraceParent(std::string_view text) {
  if (!std::ranges::equal(kTraceParentForm, text.substr(0, kTraceParentForm.size()),
                          FitsTraceParentForm)) {
    return std::nullopt;
  }
  const auto field = [text](size_t begin, size_t digits) {
    uint64_t number = 0;
    std::from_chars(text.data() + begin, text.data() + begin + digits, number, 16);
    return number;
  };
  // Later versions may append fields.
  const uint64_t version = field(0, 2);
  const std::string_view rest = text.substr(kTraceParentForm.size());
  if (version == 0xff || (!rest.empty() && (version == 0 || rest.front() != '-'))) {
    return std::nullopt;
  }
  const SpanContext context{.trace_high = field(3, 16),
                            .trace_low = field(19, 16),
                            .span = field(36, 16),
                            .sampled = (field(53, 2) & 1) != 0};
  if ((context.trace_high | context.trace_low) == 0 || context.span == 0) return std::nullopt;
  return context;
}

std::string FormatTraceParent(const SpanContext& context) {
  return fmt::format("00-{:016x}{:016x}-{:016x}-{}", context.trace_high, context.trace_low,
                     context.span, context.sampled ? "01" : "00");
}

uint64_t RandomSpanId() {
  thread_local Random random(EntropySeed());
  return std::max<uint64_t>(random.Next(), 1);
}

Span Span::ChildOf(const SpanContext& parent, std::string name, int64_t start_unix_ns) {
  Span span;
  span.context = parent;
  span.context.span = RandomSpanId();
  span.parent = parent.span;
  span.name = std::move(name);
  span.start_unix_ns = start_unix_ns;
  return span;
}

void SpanQueue::Add(Span span) {
  span.end_unix_ns = std::max(span.end_unix_ns, span.start_unix_ns);  // The clock may have jumped.
  MutexLock lock(mu_);
  if (spans_.size() == kSpansMax) return CountDropped();
  spans_.push_back(std::move(span));
}

std::vector<Span> SpanQueue::Take(size_t count_max) {
  MutexLock lock(mu_);
  const auto end = spans_.begin() + static_cast<ptrdiff_t>(std::min(count_max, spans_.size()));
  std::vector<Span> taken(std::make_move_iterator(spans_.begin()), std::make_move_iterator(end));
  spans_.erase(spans_.begin(), end);
  return taken;
}

size_t SpanQueue::size() const {
  MutexLock lock(mu_);
  return spans_.size();
}

}  // namespace kiwi
