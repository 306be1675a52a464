// Request tracing (CLIENT TRACE). Every log line about a traced request ends with trace=ID, on all
// threads and nodes. The latest lines are also kept in memory, for RAFT.TRACE. Thread-safe.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <deque>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <variant>
#include <vector>

#include "base/log.h"
#include "base/mutex.h"

namespace kiwi {

inline constexpr size_t kTraceIdBytesMax = 64;
// The text with which the first line of each trace begins. The node that serves the client logs
// that line.
inline constexpr std::string_view kTraceStart = "request received";
using TraceId = std::shared_ptr<const std::string>;  // null: the request is not traced

// True for ids of letters, digits and "-_.:", which need no quotes in a log line.
bool IsTraceId(std::string_view id);
std::string RandomTraceId();

// Tags all lines that this thread logs within the scope with `id`. Does nothing if `id` is null.
class TraceScope {
 public:
  explicit TraceScope(const TraceId& id) {
    if (id != nullptr) [[unlikely]]
      Begin(id);
  }
  ~TraceScope() { End(); }
  TraceScope(const TraceScope&) = delete;
  TraceScope& operator=(const TraceScope&) = delete;
  void End() {
    if (id_ != nullptr) [[unlikely]]
      Leave();
  }
  static const std::string* Current();  // Null outside a scope.

 private:
  void Begin(const TraceId& id);
  void Leave();

  TraceId id_;  // Owned, because the request may end before the scope.
  const std::string* before_ = nullptr;
};

struct TraceLine {
  int64_t unix_us = 0;
  std::string_view module;
  std::string text;
};

// Logs a line about a traced request at kInfo, and retains the line for RAFT.TRACE. The logging is
// rate-limited, so that clients cannot fill the disk. Does nothing if OpenTelemetry spans are
// enabled and `id` is a W3C traceparent.
void LogTraceStage(size_t module, std::string_view id, std::string line);
void KeepTraceLine(std::string_view id, std::string_view module, std::string_view text);
// Returns the retained lines of a request, oldest first.
std::vector<TraceLine> FindTrace(std::string_view id);

// --- spans ---
//
// OpenTelemetry spans, and the queue in which they wait for the exporter
// (monitoring/otlp_exporter.h). A request yields spans if its trace id is a W3C traceparent:
// https://www.w3.org/TR/trace-context/#traceparent-header

// Identifies a trace and one of its spans.
struct SpanContext {
  uint64_t trace_high = 0;
  uint64_t trace_low = 0;
  uint64_t span = 0;  // 0 if the trace has no span yet
  bool sampled = true;
};

// Returns nullopt unless `text` is a valid traceparent.
std::optional<SpanContext> ParseTraceParent(std::string_view text);
std::string FormatTraceParent(const SpanContext& context);
// Returns a random, non-zero number for use as a span id or as half of a trace id. Thread-safe.
uint64_t RandomSpanId();

struct Span {
  // The attribute names must be string literals.
  using Attributes = std::vector<std::pair<std::string_view, std::variant<int64_t, std::string>>>;
  enum class Kind : uint8_t { kInternal = 1, kServer = 2 };  // OpenTelemetry's values

  // Returns an internal span with a random id, which is a child of `parent`.
  static Span ChildOf(const SpanContext& parent, std::string name, int64_t start_unix_ns);

  SpanContext context;
  uint64_t parent = 0;  // 0 for the root of a trace
  std::string name;
  Kind kind = Kind::kInternal;
  int64_t start_unix_ns = 0;
  int64_t end_unix_ns = 0;
  Attributes attributes;
  std::string error_type;  // empty on success
};

// Holds finished spans, and decides which requests are sampled. Thread-safe.
class SpanQueue {
 public:
  static constexpr size_t kSpansMax = 8192;

  // No spans are created until an exporter enables the queue.
  void SetEnabled(bool enabled) { enabled_.store(enabled, std::memory_order_relaxed); }
  bool enabled() const { return enabled_.load(std::memory_order_relaxed); }
  void SetSampling(uint64_t one_in) { one_in_.store(one_in, std::memory_order_relaxed); }
  // Returns true with a probability of 1 / `one_in` (see SetSampling). Always returns false if
  // `one_in` is 0.
  bool Sample() const {
    if (!enabled()) return false;
    const uint64_t one_in = one_in_.load(std::memory_order_relaxed);
    return one_in != 0 && RandomSpanId() % one_in == 0;
  }

  // Drops the span if the queue is full.
  void Add(Span span) KIWI_EXCLUDES(mu_);
  // Removes up to `count_max` spans, oldest first.
  std::vector<Span> Take(size_t count_max) KIWI_EXCLUDES(mu_);
  size_t size() const KIWI_EXCLUDES(mu_);

  void CountDropped() { dropped_.fetch_add(1, std::memory_order_relaxed); }
  uint64_t dropped() const { return dropped_.load(std::memory_order_relaxed); }

 private:
  // Every request reads enabled_ and one_in_, so alignas keeps the often-written fields off their
  // cache line.
  std::atomic<bool> enabled_{false};
  std::atomic<uint64_t> one_in_{0};

  alignas(64) std::atomic<uint64_t> dropped_{0};
  mutable Mutex mu_;
  std::deque<Span> spans_ KIWI_GUARDED_BY(mu_);
};

// Returns the process-wide queue.
inline SpanQueue& Spans() {
  static auto* const queue = new SpanQueue;
  return *queue;
}

}  // namespace kiwi

#define KIWI_TRACE(id, ...) \
  ::kiwi::LogTraceStage(::kiwi::LogModuleOf(__FILE__), id, ::fmt::format(__VA_ARGS__))
