// Supplies the data for INFO, MEMORY, COMMANDLOG, LATENCY and CLUSTER SLOT-STATS.
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "commands/core/info_stats.h"

namespace kiwi::commands {

// SLOWLOG shows the first of the command logs.
enum class CommandLogKind : uint8_t { kSlow, kLargeRequest, kLargeReply };
inline constexpr size_t kCommandLogKinds = 3;

struct CommandLogEntry {
  int64_t id = 0;
  int64_t unix_s = 0;
  int64_t amount = 0;  // This is in microseconds in the slow log, and in bytes in the others.
  std::vector<std::string> args;  // The log keeps 32 arguments of 128 bytes at most.
  std::string client_address;
  std::string client_name;
};

struct LatencySample {
  int64_t unix_s = 0;
  int64_t latency_ms = 0;
};

struct LatencyEvent {
  std::string name;                    // "command", "fast-command"
  std::vector<LatencySample> samples;  // oldest first
  int64_t all_time_max_ms = 0;
  int64_t total_ms = 0;  // This and `count` cover every occurrence, not only the kept samples.
  int64_t count = 0;
};

// Counts the calls of one command by duration. A bucket includes all calls of at most `le_us`.
struct CommandHistogram {
  int command_id = 0;
  uint64_t calls = 0;
  struct Bucket {
    uint64_t le_us = 0;
    uint64_t cumulative_calls = 0;
  };
  std::vector<Bucket> buckets;  // The bounds ascend. Buckets that add no call are omitted.
};

// Sums up the commands that this node has run for its clients on one hash slot.
struct SlotTraffic {
  uint64_t cpu_ns = 0;
  uint64_t bytes_in = 0;
  uint64_t bytes_out = 0;
};

// Implementations are thread-safe.
class DiagnosticsView {
 public:
  virtual ~DiagnosticsView() = default;

  // Fills the parts of `stats` that `needs`, a mask of InfoNeed bits, selects.
  virtual void CollectInfo(uint32_t needs, InfoStats* stats) = 0;
  // Resets the counters for CONFIG RESETSTAT.
  virtual void ResetStats() = 0;

  // Returns the allocator's own report, or an empty string if it has none.
  virtual std::string AllocatorReport() = 0;
  virtual void PurgeAllocator() = 0;

  // Returns the newest entries, newest first.
  virtual std::vector<CommandLogEntry> CommandLogEntries(CommandLogKind kind,
                                                         size_t count_max) const = 0;
  virtual size_t CommandLogLength(CommandLogKind kind) const = 0;
  virtual void ResetCommandLog(CommandLogKind kind) = 0;

  // Returns 0 if the latency monitor is off.
  virtual int64_t LatencyThresholdMs() const = 0;
  virtual std::vector<LatencyEvent> LatencyEvents() const = 0;
  // Removes the named events, or all if none is named, and returns how many it removed.
  virtual size_t LatencyReset(std::span<const std::string_view> events) = 0;
  // Returns a histogram for each command that has been called.
  virtual std::vector<CommandHistogram> LatencyHistograms() const = 0;

  // Returns an element for each slot, or none if cluster-slot-stats-enabled is off.
  virtual std::vector<SlotTraffic> TrafficBySlot() const = 0;
};

}  // namespace kiwi::commands
