// Log lines as JSON, one object a line: time, level, module, thread and event, then the fields of the
// text as members of their own.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>

namespace kiwi {

// "2026-01-31T23:59:59.000001Z"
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
