// The logs behind COMMANDLOG and SLOWLOG. They hold the most recent commands whose duration,
// request size or reply size reached a threshold.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <deque>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/clock.h"
#include "base/mutex.h"
#include "monitoring/latency.h"
#include "request/stages/command_recorder.h"

namespace kiwi::monitoring {

// SLOWLOG shows only kSlow.
enum class CommandLogKind : uint8_t { kSlow, kLargeRequest, kLargeReply };
inline constexpr size_t kCommandLogKinds = 3;

struct CommandLogEntry {
  int64_t id = 0;
  int64_t unix_s = 0;
  int64_t amount = 0;  // Microseconds in the slow log, and bytes in the others.
  std::vector<std::string> args;
  std::string client_address;
  std::string client_name;
  std::string user;  // Empty for a write of the server itself.
};

// Thread-safe.
class CommandLog {
 public:
  static constexpr size_t kArgsMax = 32;
  static constexpr size_t kArgBytesMax = 128;

  // Sets the smallest CommandLogEntry::amount that is logged. A negative threshold disables the
  // log, and 0 logs every command.
  void SetThreshold(int64_t amount) { threshold_.store(amount); }
  void SetMaxLength(size_t entries);

  bool Wants(int64_t amount) const {
    const int64_t threshold = threshold_.load(std::memory_order_relaxed);
    return threshold >= 0 && amount >= threshold;
  }
  // Adds an entry. `args` is truncated to kArgsMax arguments of kArgBytesMax bytes each. The caller
  // must have redacted secrets (commands/core/redact.h).
  void Record(std::span<const std::string_view> args, int64_t amount, int64_t unix_s,
              std::string_view client_address, std::string_view client_name, std::string_view user);

  std::vector<CommandLogEntry> Newest(size_t count_max) const;  // Newest first.
  size_t length() const;
  void Reset();  // Removes all entries. Entry ids are not reset.

 private:
  std::atomic<int64_t> threshold_{-1};
  mutable Mutex mu_;
  size_t max_length_ KIWI_GUARDED_BY(mu_) = 128;
  int64_t next_id_ KIWI_GUARDED_BY(mu_) = 0;
  std::deque<CommandLogEntry> entries_ KIWI_GUARDED_BY(mu_);  // Newest first.
};

class CommandLogs {
 public:
  CommandLog& operator[](CommandLogKind kind) { return logs_[static_cast<size_t>(kind)]; }

 private:
  std::array<CommandLog, kCommandLogKinds> logs_;
};

// Receives slow and large calls from CommandRecorder, and passes them to the command logs and the
// latency monitor. Thread-safe.
class SlowCallRecorder {
 public:
  // The objects passed in must stay alive as long as this object is used.
  SlowCallRecorder(request::CommandRecorder* recorder, CommandLogs* logs, LatencyMonitor* latency,
                   Clock* clock);

  // A negative threshold disables the corresponding log. A `latency_ms` of 0 disables the latency
  // monitor.
  struct Thresholds {
    int64_t slow_us = -1;
    int64_t request_bytes = -1;
    int64_t reply_bytes = -1;
    int64_t latency_ms = 0;
  };
  // Sets the thresholds, and tells the recorder which calls to report.
  void SetThresholds(const Thresholds& thresholds);
  void Record(const commands::Command& command, const request::SessionState* session,
              std::string_view user, commands::Args args, const request::CallSize& size);

 private:
  request::CommandRecorder* const recorder_;
  CommandLogs& logs_;
  LatencyMonitor* const latency_;
  Clock* const clock_;
};

}  // namespace kiwi::monitoring
