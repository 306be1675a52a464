#pragma once

#include <atomic>
#include <cstdint>
#include <string>

#include "base/status.h"

namespace kiwi::storage {

inline constexpr size_t kKeyTextBytesMax = 64 << 10;

// Where the master keys come from: a file, or a command that asks a key management service. At most
// one of `file` and `command` may be set.
struct KeySource {
  std::string file = {};
  std::string command = {};  // Run by /bin/sh. Must print the keys and exit with 0.
  int64_t timeout_ms = 10'000;

  bool empty() const { return file.empty() && command.empty(); }
  // Returns a phrase for messages. It does not show the command, which may contain credentials.
  std::string Describe() const;
  // Returns the text, and waits at most timeout_ms for a command or a pipe. It gives up soon after another thread
  // sets `cancelled`. All errors are kConfig.
  Result<std::string> Fetch(const std::atomic<bool>* cancelled = nullptr) const;
};

}  // namespace kiwi::storage
