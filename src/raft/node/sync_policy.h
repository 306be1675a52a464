// Decides who syncs the log: whoever proposed, which saves two hand-offs between threads but holds up a net
// loop, or the log thread, which works while the loops go on. Decision 012 has the measurements.
#pragma once

#include <algorithm>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <limits>

namespace kiwi::raft {

// Note is called by one thread at a time, the owner of the log; the rest by any thread.
class SyncPolicy {
 public:
  // A sync below quick_us is always made inline; one below five times that while little is written at a
  // time: then a round of requests costs less than the hand-offs.
  explicit SyncPolicy(int64_t quick_us)
      : quick_ns_(quick_us * 1000), small_ns_(kSmallFactor * quick_ns_) {}

  bool Inline() const { return inline_.load(std::memory_order_relaxed); }

  // Smoothed time of a sync; for the log's owner.
  int64_t sync_ns() const { return sync_ns_; }

  // After a sync: how long it took, and how much it made durable.
  void Note(int64_t ns, size_t bytes) {
    // One stall counts at once and fades slowly: it delays a loop once, not again.
    const bool stalled = ns > kStall * small_ns_;
    const bool first = sync_ns_ == kUnknown;
    sync_ns_ = first || stalled ? ns : sync_ns_ + (ns - sync_ns_) / kSmoothing;
    const auto now = static_cast<int64_t>(bytes);
    bytes_ = first ? now : bytes_ + (now - bytes_) / kSmoothing;
    // Twice as much ends it as begins it, so that it does not change back and forth.
    const int64_t most = Inline() ? 2 * kSmallWrite : kSmallWrite;
    const int64_t limit_ns = bytes_ < most ? small_ns_ : quick_ns_;
    inline_.store(sync_ns_ < limit_ns, std::memory_order_relaxed);
  }

 private:
  static constexpr int64_t kUnknown = std::numeric_limits<int64_t>::max();
  static constexpr int64_t kSmallFactor = 5;
  static constexpr int64_t kStall = 4;
  static constexpr int64_t kSmoothing = 8;
  static constexpr int64_t kSmallWrite = 16 << 10;  // bytes

  const int64_t quick_ns_;
  const int64_t small_ns_;
  std::atomic<bool> inline_{false};  // until the first sync has been timed
  int64_t sync_ns_ = kUnknown;       // smoothed
  int64_t bytes_ = 0;                // smoothed
};

}  // namespace kiwi::raft
