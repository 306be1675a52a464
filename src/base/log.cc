#include "base/log.h"

#include <spdlog/details/log_msg.h>
#include <spdlog/fmt/fmt.h>
#include <spdlog/pattern_formatter.h>

#include <algorithm>
#include <chrono>
#include <ctime>
#include <mutex>
#include <nlohmann/json.hpp>
#include <utility>

#include "base/log_file.h"
#include "base/log_hosts.h"
#include "base/numbers.h"
#include "base/text.h"
#include "base/trace.h"

namespace kiwi {
namespace {

std::atomic<LogFormat> g_format{LogFormat::kText};

spdlog::level::level_enum ToSpdlog(LogLevel level) {
  namespace to = spdlog::level;
  constexpr to::level_enum kLevels[] = {to::trace, to::debug, to::info, to::warn, to::err, to::off};
  return kLevels[static_cast<int>(level) - static_cast<int>(LogLevel::kTrace)];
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

// Formats lines and writes them to a LogFile. Lines that cannot be written are dropped, and their
// number is reported once writing works again.
class FileSink {
 public:
  explicit FileSink(std::unique_ptr<LogFile> file) : file_(std::move(file)) {}

  // See LogRecord for `shape`.
  void Log(const spdlog::details::log_msg& line, std::string_view shape) {
    const std::scoped_lock lock(mu_);
    if (lost_ > 0) {
      const std::string text =
          fmt::format("lost log lines, because the log could not be written lines={}", lost_);
      const spdlog::details::log_msg notice(line.time, {}, "base", spdlog::level::warn, text);
      if (Write(notice, text)) lost_ = 0;
    }
    if (!Write(line, shape)) ++lost_;
  }
  // Nothing is buffered, so this only waits for the line that is being written.
  void Flush() { const std::scoped_lock lock(mu_); }

 private:
  bool Write(const spdlog::details::log_msg& line, std::string_view shape) {
    if (g_format.load(std::memory_order_relaxed) == LogFormat::kJson) {
      const auto since_epoch = line.time.time_since_epoch();
      const auto level = spdlog::level::to_string_view(line.level);
      return file_->Write(JsonLogLine(
          {.unix_us = std::chrono::duration_cast<std::chrono::microseconds>(since_epoch).count(),
           .thread = line.thread_id,
           .level = {level.data(), level.size()},
           .module = {line.logger_name.data(), line.logger_name.size()},
           .text = {line.payload.data(), line.payload.size()},
           .shape = shape}));
    }
    spdlog::memory_buf_t text;
    formatter_.format(line, text);
    return file_->Write({text.data(), text.size()});
  }

  std::mutex mu_;
  spdlog::pattern_formatter formatter_{"%Y-%m-%dT%H:%M:%S.%f%z %t %l %n: %v"};
  const std::unique_ptr<LogFile> file_;
  uint64_t lost_ = 0;
};

std::unique_ptr<FileSink>& Sink() {
  static auto* const sink =
      new std::unique_ptr<FileSink>(std::make_unique<FileSink>(std::make_unique<LogFile>()));
  return *sink;
}

// Stands for each byte of an argument in LogRecord::shape. No line contains it otherwise.
constexpr char kLogMask = '\0';

// Removes the specifier at the start of `format`, and returns it with explicit argument numbers,
// which continue at *next.
std::string TakeSpecifier(std::string_view* format, int* next) {
  std::string specifier;
  int depth = 0;
  do {
    const char c = format->front();
    format->remove_prefix(1);
    specifier += c;
    if (c == '}') --depth;
    if (c != '{') continue;
    ++depth;
    if (format->front() == ':' || format->front() == '}') specifier += std::to_string((*next)++);
  } while (depth > 0);
  return specifier;
}

// Appends the printable text of a line to *text, and its LogRecord::shape to *shape.
void FormatLogLine(std::string_view format, fmt::format_args args, std::string* text,
                   std::string* shape) {
  constexpr size_t kLineBytesMax = 8 << 10;
  for (int next = 0; !format.empty();) {
    const bool escaped = format.starts_with("{{") || format.starts_with("}}");
    if (escaped || format.front() != '{') {
      *text += format.front();
      *shape += format.front();
      format.remove_prefix(escaped ? 2 : 1);
      continue;
    }
    const bool is_number = args.get(next).is_arithmetic();
    const std::string specifier = TakeSpecifier(&format, &next);
    const std::string piece = Printable(fmt::vformat(specifier, args),
                                        kLineBytesMax - std::min(kLineBytesMax - 64, text->size()));
    *text += piece;
    *shape += is_number || specifier.ends_with(":s}") ? piece : std::string(piece.size(), kLogMask);
  }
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
    const auto refuse = [](std::string why) {
      return Status(StatusCode::kInvalidArgument, std::move(why));
    };
    if (equals == 0 || equals + 1 >= word.size())
      return refuse(fmt::format("{} must have the form module=level", word));
    if (module == kLogModules.end()) {
      return refuse(fmt::format("{} names an unknown module; use one of {}", word,
                                fmt::join(kLogModules, ", ")));
    }
    if (!level) {
      return refuse(fmt::format(
          "{} names an unknown level; use one of trace, debug, notice, warning, error", word));
    }
    levels[static_cast<size_t>(module - kLogModules.begin())] = *level;
  }
  return levels;
}

void SetLogLevels(const LogLevels& levels) {
  for (size_t i = 0; i < levels.size(); ++i) g_log_levels[i] = levels[i];
}

void SetLogFormat(LogFormat format) { g_format = format; }
void FlushLog() { Sink()->Flush(); }

void LogLine(size_t module, LogLevel level, std::string_view format, fmt::format_args args) {
  std::string line;
  std::string shape;
  FormatLogLine(format, args, &line, &shape);
  AppendLogHosts(&shape);
  line.append(shape, line.size());
  if (const std::string* const trace = TraceScope::Current()) {
    KeepTraceLine(*trace, kLogModules[module], line);
    line.append(" trace=").append(*trace);
    shape.append(line, shape.size());
  }
  const std::string_view name = kLogModules[module];
  Sink()->Log({{name.data(), name.size()}, ToSpdlog(level), {line.data(), line.size()}}, shape);
}

// --- the JSON format ---

namespace {

// The maximum number of fields in a JSON line. It is limited because making the names unique takes
// cubic time. Any further fields are appended to the event text.
constexpr size_t kLogFieldsMax = 64;

struct LogField {
  std::string name;
  std::string_view value;
  bool quoted = false;
};

bool IsNameByte(char c) {
  return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || c == '_' ||
         c == '-' || c == '.';
}

// Returns the length of the field name at the start of `text`, or 0 if no field starts there.
size_t NameLength(std::string_view text) {
  size_t name = 0;
  while (name < text.size() && IsNameByte(text[name])) ++name;
  return name < text.size() && text[name] == '=' ? name : 0;
}

// Finds the end of a quoted value. Quotes inside a value are not escaped, so the closing quote is
// the first one that is followed by another field or by the end of the text.
size_t FindClosingQuote(std::string_view text) {
  for (size_t at = text.find('"'); at != std::string_view::npos; at = text.find('"', at + 1)) {
    const std::string_view rest = text.substr(at + 1);
    if (rest.empty() || (rest.front() == ' ' && NameLength(rest.substr(1)) > 0)) return at;
  }
  return text.size();
}

// Consumes the field at the start of `text`. Returns false if no field starts there.
bool TakeField(std::string_view* text, LogField* field) {
  const size_t name = NameLength(*text);
  if (name == 0) return false;
  field->name = text->substr(0, name);
  text->remove_prefix(name + 1);
  field->quoted = text->starts_with('"');
  size_t end = text->find(' ');
  if (field->quoted) {
    text->remove_prefix(1);
    end = FindClosingQuote(*text);
  }
  field->value = text->substr(0, end);
  text->remove_prefix(std::min(field->value.size() + (field->quoted ? 1 : 0), text->size()));
  return true;
}

std::string_view TakeWord(std::string_view* text) {
  const std::string_view word(text->substr(0, text->find(' ')));
  text->remove_prefix(word.size());
  return word;
}

// `text` is the field's value without the mask.
nlohmann::ordered_json TypedValue(const LogField& field, std::string_view text) {
  // A trace id stays a string even if it consists of digits.
  if (field.quoted || field.value != text || field.name == "trace") return text;
  if (text == "true" || text == "false") return text == "true";
  if (uint64_t number = 0; ParseUint64(text, &number)) return number;
  if (int64_t number = 0; ParseInt64(text, &number)) return number;
  // Only text with a decimal point counts as a double, so that ids such as 007 and 1e5 stay
  // strings.
  const bool has_point = text.find('.') != std::string_view::npos;
  if (double number = 0; has_point && ParseDouble(text, &number)) return number;
  return text;
}

}  // namespace

std::string UtcText(int64_t unix_us) {
  const time_t seconds = unix_us / 1'000'000;
  tm utc{};
  gmtime_r(&seconds, &utc);
  return fmt::format("{:04}-{:02}-{:02}T{:02}:{:02}:{:02}.{:06}Z", utc.tm_year + 1900,
                     utc.tm_mon + 1, utc.tm_mday, utc.tm_hour, utc.tm_min, utc.tm_sec,
                     unix_us % 1'000'000);
}

std::string JsonLogLine(const LogRecord& record) {
  std::string event;
  nlohmann::ordered_json line;
  line["time"] = UtcText(record.unix_us);
  line["level"] = record.level;
  line["module"] = record.module;
  line["thread"] = record.thread;
  // Add "event" now, so that it comes before the fields and none of them can take its name.
  line["event"] = nullptr;
  const auto unmasked = [&record](std::string_view part) {
    return record.text.substr(static_cast<size_t>(part.data() - record.shape.data()), part.size());
  };
  for (std::string_view text = record.shape; !text.empty();) {
    if (text.front() == ' ') {
      text.remove_prefix(1);
      continue;
    }
    LogField field;
    if (line.size() >= kLogFieldsMax || !TakeField(&text, &field)) {
      event.append(event.empty() ? "" : " ").append(unmasked(TakeWord(&text)));
      continue;
    }
    while (line.contains(field.name)) field.name += '_';
    line[field.name] = TypedValue(field, unmasked(field.value));
  }
  line["event"] = event;
  return line.dump(-1, ' ', false, nlohmann::ordered_json::error_handler_t::replace) + '\n';
}

}  // namespace kiwi
