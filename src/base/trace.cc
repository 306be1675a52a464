#include "base/trace.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <charconv>
#include <deque>
#include <iterator>

#include "base/clock.h"
#include "base/mutex.h"
#include "base/random.h"

namespace kiwi {
namespace {

constexpr size_t kTraceLinesMax = 8192;
// The length limit of a retained line. It keeps the total to a few megabytes.
constexpr size_t kTraceTextMax = 512;
constexpr int kLoggedStagesMax = 200;  // At most this many trace lines are logged per second.

thread_local const std::string* t_trace = nullptr;

class TraceStore {
 public:
  void Add(std::string_view id, std::string_view module, std::string_view text) KIWI_EXCLUDES(mu_) {
    Kept kept{.id = std::string(id),
              .line = {.unix_us = SystemClock().WallUs(),
                       .module = module,
                       .text = std::string(text.substr(0, kTraceTextMax))}};
    MutexLock lock(mu_);
    if (lines_.size() == kTraceLinesMax) lines_.pop_front();
    lines_.push_back(std::move(kept));
  }

  std::vector<TraceLine> Find(std::string_view id) const KIWI_EXCLUDES(mu_) {
    std::vector<TraceLine> found;
    MutexLock lock(mu_);
    for (const Kept& kept : lines_) {
      if (kept.id == id) found.push_back(kept.line);
    }
    return found;
  }

  bool MayLog() KIWI_EXCLUDES(mu_) {
    const int64_t second = SystemClock().MonotonicNs() / 1'000'000'000;
    MutexLock lock(mu_);
    if (std::exchange(second_, second) != second) logged_ = 0;
    return ++logged_ <= kLoggedStagesMax;
  }

 private:
  struct Kept {
    std::string id;
    TraceLine line;
  };
  mutable Mutex mu_;
  std::deque<Kept> lines_ KIWI_GUARDED_BY(mu_);
  int64_t second_ KIWI_GUARDED_BY(mu_) = 0;
  int logged_ KIWI_GUARDED_BY(mu_) = 0;  // The number of lines logged in the current second.
};

TraceStore& Traces() {
  static auto* const store = new TraceStore;
  return *store;
}

}  // namespace

bool IsTraceId(std::string_view id) {
  const auto fits = [](char c) {
    return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') ||
           std::string_view("-_.:").find(c) != std::string_view::npos;
  };
  return !id.empty() && id.size() <= kTraceIdBytesMax && std::all_of(id.begin(), id.end(), fits);
}

std::string RandomTraceId() { return fmt::format("{:016x}", EntropySeed()); }

void TraceScope::Begin(const TraceId& id) {
  id_ = id;
  before_ = std::exchange(t_trace, id_.get());
}

void TraceScope::Leave() {
  t_trace = before_;
  id_ = nullptr;
}

const std::string* TraceScope::Current() { return t_trace; }

void LogTraceStage(size_t module, std::string_view id, std::string line) {
  if (Spans().enabled() && ParseTraceParent(id)) return;
  KeepTraceLine(id, kLogModules[module], line);
  if (!LogEnabled(module, LogLevel::kInfo) || !Traces().MayLog()) return;
  line.append(" trace=").append(id);
  // Hide the current trace from LogLine, which would append the id a second time.
  const std::string* const before = std::exchange(t_trace, nullptr);
  LogFormatted(module, LogLevel::kInfo, "{:s}", line);
  t_trace = before;
}

void KeepTraceLine(std::string_view id, std::string_view module, std::string_view text) {
  Traces().Add(id, module, text);
}

std::vector<TraceLine> FindTrace(std::string_view id) { return Traces().Find(id); }

// --- spans ---

namespace {

// The layout of a W3C traceparent: version, trace id, span id and flags.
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
  // Traceparent versions after 0 may append further fields.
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
