// Keeps the last commands whose duration, request or reply reached a threshold.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <deque>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/mutex.h"
#include "commands/core/diagnostics_view.h"

namespace kiwi::server {

// Thread-safe. Bounded: max_length entries of 32 arguments of 128 bytes.
class CommandLog {
 public:
  static constexpr size_t kArgsMax = 32;
  static constexpr size_t kArgBytesMax = 128;

  // The threshold has the unit of the amounts. Below 0 nothing is logged, and at 0 everything.
  void SetThreshold(int64_t amount) { threshold_.store(amount); }
  void SetMaxLength(size_t entries);

  bool Wants(int64_t amount) const {
    const int64_t threshold = threshold_.load(std::memory_order_relaxed);
    return threshold >= 0 && amount >= threshold;
  }
  // args: with secrets already replaced (commands/core/redact.h). Longer ones are cut.
  void Record(std::span<const std::string_view> args, int64_t amount, int64_t unix_s,
              std::string_view client_address, std::string_view client_name);

  std::vector<commands::CommandLogEntry> Newest(size_t count_max) const;  // newest first
  size_t length() const;
  void Reset();  // ids go on counting

 private:
  std::atomic<int64_t> threshold_{-1};
  mutable Mutex mu_;
  size_t max_length_ KIWI_GUARDED_BY(mu_) = 128;
  int64_t next_id_ KIWI_GUARDED_BY(mu_) = 0;
  std::deque<commands::CommandLogEntry> entries_ KIWI_GUARDED_BY(mu_);  // newest first
};

// Holds one log of each kind.
class CommandLogs {
 public:
  CommandLog& operator[](commands::CommandLogKind kind) { return logs_[static_cast<size_t>(kind)]; }

 private:
  std::array<CommandLog, commands::kCommandLogKinds> logs_;
};

}  // namespace kiwi::server
