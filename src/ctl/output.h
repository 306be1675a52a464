// Prints lines for the operator. Any thread may call these functions.
#pragma once

#include <cstdio>
#include <string>
#include <string_view>

namespace kiwi::ctl {

// Writes to standard output at once, even if that is a pipe.
inline void PrintLine(const std::string& line) {
  std::puts(line.c_str());
  std::fflush(stdout);
}

// Writes to standard error, after the program's name.
inline void PrintNote(std::string_view line) {
  std::fprintf(stderr, "kiwi-ctl: %s\n", std::string(line).c_str());
}

}  // namespace kiwi::ctl
