// Judges whether the log makes progress, on this node's disk and on a quorum. The circuit breaker,
// the handover and the health check all read this verdict, so that they cannot disagree.
//
// Only time in which the process runs counts, because a pause says nothing about a disk.
#pragma once

#include <atomic>
#include <cstdint>
#include <optional>

#include "base/health/conditions.h"

namespace kiwi::raft {

// One thread calls Observe, and any thread may call the other methods. Times are monotonic.
class ProgressWatch {
 public:
  static constexpr int64_t kStallMs = 2000;

  struct Sample {
    int64_t now_ms = 0;
    std::optional<int64_t> next_ms;  // When the next sample is due, if that is known.
    bool disk_busy = false;
    uint64_t disk_work = 0;       // Changes whenever the disk finishes its oldest work.
    bool waits_for_disk = false;  // See Core::WaitsForDisk.
    bool writes_wait = false;     // Writes wait for nothing but their commit.
    uint64_t commits = 0;         // Changes with each commit.
  };
  void Observe(const Sample& sample);

  // Returns how long this node's disk has not finished a write.
  int64_t disk_stall_ms() const { return disk_stall_ms_.load(); }
  bool disk_stalled() const { return disk_stall_ms() > kStallMs; }
  // Returns true if the stalled disk keeps this node from applying what the others commit.
  bool behind_disk() const { return waits_for_disk_.load() && disk_stalled(); }
  // Returns how long writes have waited without a commit.
  int64_t write_stall_ms() const { return write_stall_ms_.load(); }
  bool writes_stalled() const { return write_stall_ms() > kStallMs; }
  // Returns true for a moment after the process has been paused.
  bool WasPaused(int64_t now_ms) const {
    return now_ms > overdue_ms_.load() || now_ms < resumed_until_ms_.load();
  }

 private:
  health::StallTimer disk_;
  health::StallTimer writes_;
  std::atomic<int64_t> disk_stall_ms_{0};
  std::atomic<int64_t> write_stall_ms_{0};
  std::atomic<bool> waits_for_disk_{false};
  std::atomic<int64_t> overdue_ms_{INT64_MAX};
  std::atomic<int64_t> resumed_until_ms_{INT64_MIN};
};

}  // namespace kiwi::raft
