#include "base/log.h"

#include <spdlog/details/log_msg.h>
#include <spdlog/sinks/base_sink.h>

#include <algorithm>
#include <chrono>
#include <mutex>
#include <utility>

#include "base/log_file.h"
#include "base/log_json.h"
#include "base/printable.h"
#include "base/trace.h"

namespace kiwi {
namespace {

std::atomic<LogFormat> g_format{LogFormat::kText};

spdlog::level::level_enum ToSpdlog(LogLevel level) {
  switch (level) {
    case LogLevel::kTrace:
      return spdlog::level::trace;
    case LogLevel::kDebug:
      return spdlog::level::debug;
    case LogLevel::kInfo:
      return spdlog::level::info;
    case LogLevel::kWarn:
      return spdlog::level::warn;
    case LogLevel::kError:
      return spdlog::level::err;
    case LogLevel::kOff:
      return spdlog::level::off;
  }
  return spdlog::level::info;
}

// Accepts both Redis's level names and the conventional ones.
std::optional<LogLevel> LogLevelOf(std::string_view name) {
  if (name == "trace") return LogLevel::kTrace;
  if (name == "debug" || name == "verbose") return LogLevel::kDebug;
  if (name == "info" || name == "notice") return LogLevel::kInfo;
  if (name == "warn" || name == "warning") return LogLevel::kWarn;
  if (name == "error") return LogLevel::kError;
  if (name == "nothing") return LogLevel::kOff;
  return std::nullopt;
}

// Formats lines for a LogFile. Once the file accepts lines again, reports how many were dropped.
class FileSink final : public spdlog::sinks::base_sink<std::mutex> {
 public:
  explicit FileSink(std::unique_ptr<LogFile> file) : file_(std::move(file)) {
    set_pattern_("%Y-%m-%dT%H:%M:%S.%f%z %t %l %n: %v");
  }

 protected:
  void sink_it_(const spdlog::details::log_msg& line) override {
    if (lost_ > 0) {
      const std::string text =
          fmt::format("lost log lines, because the log could not be written lines={}", lost_);
      const spdlog::details::log_msg notice(line.time, {}, "base", spdlog::level::warn, text);
      if (Write(notice)) lost_ = 0;
    }
    if (!Write(line)) ++lost_;
  }
  void flush_() override {}  // nothing is buffered

 private:
  bool Write(const spdlog::details::log_msg& line) {
    if (g_format.load(std::memory_order_relaxed) == LogFormat::kJson) {
      const auto since_epoch = line.time.time_since_epoch();
      const auto level = spdlog::level::to_string_view(line.level);
      return file_->Write(JsonLogLine(
          {.unix_us = std::chrono::duration_cast<std::chrono::microseconds>(since_epoch).count(),
           .thread = line.thread_id,
           .level = {level.data(), level.size()},
           .module = {line.logger_name.data(), line.logger_name.size()},
           .text = {line.payload.data(), line.payload.size()}}));
    }
    spdlog::memory_buf_t text;
    formatter_->format(line, text);
    return file_->Write({text.data(), text.size()});
  }

  const std::unique_ptr<LogFile> file_;
  uint64_t lost_ = 0;
};

std::unique_ptr<FileSink>& Sink() {
  static auto* const sink =
      new std::unique_ptr<FileSink>(std::make_unique<FileSink>(std::make_unique<LogFile>()));
  return *sink;
}

}  // namespace

Status InitLog(const LogOptions& options) {
  SetLogLevels(options.levels);
  SetLogFormat(options.format);
  if (options.file.empty()) return {};
  KIWI_ASSIGN_OR_RETURN(std::unique_ptr<LogFile> file, LogFile::Open(options.file));
  Sink() = std::make_unique<FileSink>(std::move(file));
  return {};
}

Result<LogLevels> ParseLogLevels(std::string_view general, std::span<const std::string> modules) {
  LogLevels levels;
  levels.fill(LogLevelOf(general).value_or(LogLevel::kInfo));
  for (const std::string_view word : modules) {
    const size_t equals = std::min(word.find('='), word.size());
    const auto* const module =
        std::find(kLogModules.begin(), kLogModules.end(), word.substr(0, equals));
    const std::optional<LogLevel> level =
        LogLevelOf(word.substr(std::min(equals + 1, word.size())));
    if (module == kLogModules.end() || !level) {
      return Status(StatusCode::kInvalidArgument,
                    fmt::format("{} must have the form module=level; modules: {}; levels: trace, "
                                "debug, notice, warning, error",
                                word, fmt::join(kLogModules, ", ")));
    }
    levels[static_cast<size_t>(module - kLogModules.begin())] = *level;
  }
  return levels;
}

void SetLogLevels(const LogLevels& levels) {
  for (size_t i = 0; i < levels.size(); ++i) g_log_levels[i] = levels[i];
}

void SetLogFormat(LogFormat format) { g_format = format; }
void FlushLog() { Sink()->flush(); }

void LogLine(size_t module, LogLevel level, std::string line) {
  constexpr size_t kLineBytesMax = 8 << 10;
  line = Printable(line, kLineBytesMax);
  if (const std::string* const trace = TraceScope::Current()) {
    KeepTraceLine(*trace, kLogModules[module], line);
    line.append(" trace=").append(*trace);
  }
  const std::string_view name = kLogModules[module];
  Sink()->log({{name.data(), name.size()}, ToSpdlog(level), {line.data(), line.size()}});
}

}  // namespace kiwi
