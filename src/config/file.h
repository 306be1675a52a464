// Reads configuration files, and splits their text into entries. A file has one of two formats:
//
// - INI: [sections] with `key = value` lines. Any other indented line continues the value above it.
//   A ';' or '#' begins a comment if it is at the start of a line or follows a blank.
// - redis.conf: each line is either a directive (a name and its arguments) or a comment that begins
//   with '#'.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"

namespace kiwi::config {

inline constexpr size_t kMaxFileBytes = 1 << 20;
// Reading stops after this many errors, because the file is then hardly a configuration.
inline constexpr size_t kErrorsMax = 100;

struct IniEntry {
  int line = 0;       // Counted from 1.
  int last_line = 0;  // The last continuation line.
  std::string section;
  std::string key;
  std::string value;  // Continuation lines are joined by spaces. Trimmed, and without comments.
};

struct Directive {
  int line = 0;           // Counted from 1.
  std::string name;       // In lower case.
  std::string arguments;  // The rest of the line, with its quotes.
};

// Calls ReadTextFile (base/text_file.h) with the limit kMaxFileBytes.
Result<std::string> ReadConfigFile(const std::string& path);
// Returns kConfig if `path` is a pipe, a socket or a terminal, because the server could not read it
// a second time when it restarts itself.
Status CheckRereadable(const std::string& path);

// Returns true for the redis.conf format and false for INI, judging by the first line that is not a
// comment.
bool IsRedisConf(std::string_view text);

// Both parsers return kConfig with a message that begins with the line number: "12: …".
Result<std::vector<Directive>> ParseRedisConf(std::string_view text);
// If `errors` is not null, ParseIni skips malformed lines, and appends their messages to it.
Result<std::vector<IniEntry>> ParseIni(std::string_view text,
                                       std::vector<std::string>* errors = nullptr);

// Returns the trailing comment of an INI line, including the blanks before it, or an empty string
// if there is none. `key` is the key that the line sets.
std::string_view IniComment(std::string_view line, std::string_view key);

}  // namespace kiwi::config
