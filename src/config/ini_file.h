// The text of a configuration file as entries, by inih: sections, `key = value`, comments from ; or
// # at the start of a line and from " ;" or " #" behind a value, and indented lines that go on with the
// value above them.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"

namespace kiwi::config {

inline constexpr size_t kMaxFileBytes = 1 << 20;

struct IniEntry {
  int line = 0;       // counted from 1
  int last_line = 0;  // of its continuation lines
  std::string section;
  std::string key;
  std::string value;  // lines joined by a blank, comments and outer blanks gone
};

// kConfig names the line: "12: …".
Result<std::vector<IniEntry>> ParseIni(std::string_view text);

// Returns the comment at the end of a line of this key, with the blanks before it; empty if there is none.
std::string_view IniComment(std::string_view line, std::string_view key);

// Removes the blanks and line ends around a text.
std::string_view TrimSpace(std::string_view text);

// Returns kConfig with the number of a line that holds a NUL byte: "12: …".
Status CheckIsText(std::string_view text);

// The whole file. kConfig or kIo; at most kMaxFileBytes.
Result<std::string> ReadConfigFile(const std::string& path);

// Returns kConfig for a pipe, a socket or a terminal. A server restarts itself, and then reads its files again.
Status CheckRereadable(const std::string& path);

}  // namespace kiwi::config
