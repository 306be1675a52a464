#include "base/log_json.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <ctime>
#include <nlohmann/json.hpp>

#include "base/numbers.h"

namespace kiwi {
namespace {

// Further fields become part of the event, because making names unique takes cubic time.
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

// Quotes inside a value are not escaped. The closing quote is the one that precedes another field
// or the end of the text.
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

std::string TakeWord(std::string_view* text) {
  const std::string word(text->substr(0, text->find(' ')));
  text->remove_prefix(word.size());
  return word;
}

nlohmann::ordered_json TypedValue(const LogField& field) {
  const std::string_view text = field.value;
  // A trace id stays a string even if it consists of digits.
  if (field.quoted || field.name == "trace") return text;
  if (text == "true" || text == "false") return text == "true";
  if (uint64_t number = 0; ParseUint64(text, &number)) return number;
  if (int64_t number = 0; ParseInt64(text, &number)) return number;
  // A fraction needs a point, so that ids such as 007 and 1e5 stay strings.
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
  line["event"] = nullptr;  // Reserves the name and its position before the fields.
  for (std::string_view text = record.text; !text.empty();) {
    if (text.front() == ' ') {
      text.remove_prefix(1);
      continue;
    }
    LogField field;
    if (line.size() >= kLogFieldsMax || !TakeField(&text, &field)) {
      event.append(event.empty() ? "" : " ").append(TakeWord(&text));
      continue;
    }
    while (line.contains(field.name)) field.name += '_';
    line[field.name] = TypedValue(field);
  }
  line["event"] = event;
  return line.dump(-1, ' ', false, nlohmann::ordered_json::error_handler_t::replace) + '\n';
}

}  // namespace kiwi
