// Request tracing (CLIENT TRACE). Every log line about a traced request ends with trace=ID, on all
// threads and nodes. The latest lines are also kept in memory, for RAFT.TRACE. Thread-safe.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/log.h"

namespace kiwi {

inline constexpr size_t kTraceIdBytesMax = 64;
// The start of a trace's first line, on the node that serves the client.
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
  static const std::string* Current();  // null: none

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

// Records a stage of a traced request, and logs it at kInfo. Logging is rate-limited, so that
// clients cannot fill the disk. Requests that yield spans have no such lines.
void LogTraceStage(size_t module, std::string_view id, std::string line);
void KeepTraceLine(std::string_view id, std::string_view module, std::string_view text);
// Returns the retained lines of a request, oldest first.
std::vector<TraceLine> FindTrace(std::string_view id);

}  // namespace kiwi

#define KIWI_TRACE(id, ...) \
  ::kiwi::LogTraceStage(::kiwi::LogModuleOf(__FILE__), id, ::fmt::format(__VA_ARGS__))
