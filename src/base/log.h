// Structured logging. A line is an event followed by key=value fields, and is written as text or
// JSON. Thread-safe.
//
//   KIWI_LOG(kInfo, "checkpoint done applied={} keys={}", index, keys);
//
// Only the format string defines fields. An argument stays one text whatever it contains, so it may
// come from a user. The exception is the specifier {:s}, for fields that are already formatted.
//
// Each top-level folder of src/ is a module with its own log level. A log statement below that
// level costs only one load from a fixed address.
#pragma once

#include <spdlog/fmt/fmt.h>

#include <array>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <string_view>

#include "base/clock.h"
#include "base/status.h"

namespace kiwi {

// kInfo is 0, so that all modules log at kInfo until InitLog is called.
enum class LogLevel : int8_t { kTrace = -2, kDebug, kInfo, kWarn, kError, kOff };
enum class LogFormat : uint8_t { kText, kJson };

// One log module per folder of src/. Lines logged from any other file belong to "other".
inline constexpr auto kLogModules = std::to_array<std::string_view>(
    {"other", "backup", "base", "clients", "cluster", "commands", "config", "ctl", "datadir",
     "engine", "keyspace", "monitoring", "net", "raft", "request", "search", "server", "storage",
     "upkeep"});
using LogLevels = std::array<LogLevel, kLogModules.size()>;

// Returns the index in kLogModules for a source file.
consteval size_t LogModuleOf(std::string_view file) {
  const size_t src = file.rfind("src/");
  if (src == std::string_view::npos) return 0;
  file.remove_prefix(src + 4);
  const std::string_view folder = file.substr(0, file.find('/'));
  for (size_t i = 0; i < kLogModules.size(); ++i) {
    if (kLogModules[i] == folder) return i;
  }
  return 0;
}

inline constinit std::array<std::atomic<LogLevel>, kLogModules.size()> g_log_levels{};

inline bool LogEnabled(size_t module, LogLevel level) {
  return level >= g_log_levels[module].load(std::memory_order_relaxed);
}

struct LogOptions {
  LogLevels levels = {};
  LogFormat format = LogFormat::kText;
  std::string file;  // empty: standard error
};

// Call once, before any thread starts. Until then, lines go to standard error at kInfo.
Status InitLog(const LogOptions& options);
// Parses log levels. `modules` holds overrides such as "raft=debug", and `general` is the level of
// all other modules. On error, returns kInvalidArgument and names the first invalid word.
Result<LogLevels> ParseLogLevels(std::string_view general, std::span<const std::string> modules);
void SetLogLevels(const LogLevels& levels);
void SetLogFormat(LogFormat format);
void FlushLog();

// Writes a line, regardless of the module's level. Inside a TraceScope (base/trace.h), appends
// trace=ID to it.
void LogLine(size_t module, LogLevel level, std::string_view format, fmt::format_args args);

// Implements KIWI_LOG, and checks the format at compile time.
template <typename... Args>
void LogFormatted(size_t module, LogLevel level, fmt::format_string<Args...> format,
                  Args&&... args) {
  const fmt::string_view text = format;
  LogLine(module, level, {text.data(), text.size()}, fmt::make_format_args(args...));
}

// Rate limit for a log line that could otherwise flood the log. Thread-safe.
//
//   static LogLimiter limiter(60'000);
//   if (limiter.Due()) KIWI_LOG(kWarn, "…");
class LogLimiter {
 public:
  explicit constexpr LogLimiter(int64_t interval_ms) : interval_ns_(interval_ms * 1'000'000) {}

  // Returns true on the first call, and then at most once per interval.
  bool Due() {
    const int64_t now_ns = SystemClock().MonotonicNs();
    int64_t due_ns = due_ns_.load(std::memory_order_relaxed);
    return now_ns >= due_ns && due_ns_.compare_exchange_strong(due_ns, now_ns + interval_ns_);
  }

 private:
  const int64_t interval_ns_;
  std::atomic<int64_t> due_ns_{0};
};

// --- the JSON format ---
//
// Each line is one object with the members time, level, module, thread and event, followed by one
// member for each key=value field.

// Formats a time as "2026-01-31T23:59:59.000001Z".
std::string UtcText(int64_t unix_us);

struct LogRecord {
  int64_t unix_us = 0;
  size_t thread = 0;
  std::string_view level;
  std::string_view module;
  std::string_view text;  // an event, then key=value or key="a value" fields
  // A copy of `text` in which the arguments are masked, so that no field is found in them.
  std::string_view shape = text;
};

// Formats the record as one line of JSON, including the newline. Unquoted numbers, true and false
// become JSON numbers and booleans, except in trace ids. A duplicate field name gets the suffix
// "_". Invalid UTF-8 becomes U+FFFD.
std::string JsonLogLine(const LogRecord& record);

}  // namespace kiwi

#define KIWI_LOG(level, ...)                                                                     \
  do {                                                                                           \
    if (::kiwi::LogEnabled(::kiwi::LogModuleOf(__FILE__), ::kiwi::LogLevel::level)) {            \
      ::kiwi::LogFormatted(::kiwi::LogModuleOf(__FILE__), ::kiwi::LogLevel::level, __VA_ARGS__); \
    }                                                                                            \
  } while (false)
