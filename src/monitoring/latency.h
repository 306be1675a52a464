// The latency monitor behind the LATENCY command, and the StallWatch that feeds it.
// https://redis.io/docs/management/optimization/latency-monitor
//
// The monitor keeps a short history of each event that took longer than a threshold. The events
// "command" and "fast-command" come from command_log.h. The others measure how long writes wait for
// the disk or for peers.
#pragma once

#include <atomic>
#include <cstdint>
#include <map>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/log.h"
#include "base/mutex.h"

namespace kiwi::raft {
class Node;
}

namespace kiwi::monitoring {

struct LatencySample {
  int64_t unix_s = 0;
  int64_t latency_ms = 0;
};

struct LatencyEvent {
  std::string name;
  std::vector<LatencySample> samples;  // Oldest first.
  // The maximum, total and count cover every occurrence, including those whose samples were
  // dropped.
  int64_t all_time_max_ms = 0;
  int64_t total_ms = 0;
  int64_t count = 0;
};

// Thread-safe.
class LatencyMonitor {
 public:
  static constexpr size_t kHistoryMax = 160;  // Samples kept per event.
  // Limit on distinct event names; new ones are then ignored.
  static constexpr size_t kEventsMax = 64;

  void SetThresholdMs(int64_t ms) { threshold_ms_.store(ms, std::memory_order_relaxed); }
  int64_t threshold_ms() const { return threshold_ms_.load(std::memory_order_relaxed); }

  // Returns true if the duration reaches the threshold. Takes no lock.
  bool Wants(int64_t duration_ns) const {
    const int64_t threshold = threshold_ms();
    return threshold > 0 && duration_ns >= threshold * 1'000'000;
  }
  // Records a sample. If an event occurs several times in one second, only the longest duration is
  // kept.
  void Record(std::string_view event, int64_t duration_ns, int64_t unix_s);

  // Returns the events, ordered by name.
  std::vector<LatencyEvent> Events() const;
  // Removes the named events, or all if none is named, and returns how many it removed.
  size_t Reset(std::span<const std::string_view> events);

 private:
  std::atomic<int64_t> threshold_ms_{0};
  mutable Mutex mu_;
  std::map<std::string, LatencyEvent, std::less<>> events_ KIWI_GUARDED_BY(mu_);
};

// Detects when writes are delayed by a slow disk, slow members or a checkpoint, and reports this to
// the latency monitor and the server log. Not thread-safe.
class StallWatch {
 public:
  // The pointers must outlive the watch. `has_peers` is true if commits may depend on other nodes.
  StallWatch(raft::Node* node, LatencyMonitor* latency, std::string log_dir, bool has_peers)
      : node_(node), latency_(latency), log_dir_(std::move(log_dir)), has_peers_(has_peers) {}

  // Call this several times a second.
  void Tick(int64_t unix_s);

 private:
  void WatchDisk(int64_t write_ns);
  void WatchQueue();

  raft::Node* const node_;
  LatencyMonitor* const latency_;
  const std::string log_dir_;
  const bool has_peers_;
  int64_t slowest_ns_ = 0;  // The slowest Raft log write since the last warning.
  LogLimiter slow_warnings_{60'000};
  // Stalls have their own limiter, so that warnings about slow writes cannot suppress them.
  LogLimiter stall_warnings_{5'000};
  // Why writes were waiting at the last tick; empty if they were not.
  std::string_view queue_cause_;
  int64_t queue_since_ns_ = 0;  // When queue_cause_ was first seen.
  LogLimiter queue_warnings_{5'000};
};

}  // namespace kiwi::monitoring
