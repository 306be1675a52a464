// The JSON format has one object per line: time, level, module, thread and event, and then one
// member for each key=value field.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>

namespace kiwi {

// Formats a time as "2026-01-31T23:59:59.000001Z".
std::string UtcText(int64_t unix_us);

struct LogRecord {
  int64_t unix_us = 0;
  size_t thread = 0;
  std::string_view level;
  std::string_view module;
  std::string_view text;  // an event, then key=value or key="a value" fields
};

// Returns the line with its newline. Unquoted numbers, true and false keep their type, except in trace ids.
// A field whose name is taken gets the suffix "_". Invalid UTF-8 becomes U+FFFD.
std::string JsonLogLine(const LogRecord& record);

}  // namespace kiwi
