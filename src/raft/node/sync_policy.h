#pragma once

#include <atomic>
#include <cstdint>
#include <limits>

namespace kiwi::raft {

// Decides which thread syncs the log. The proposing thread saves two handoffs, but stalls a net
// loop; the log thread lets the loops continue. Decision 012 has the measurements.
//
// Only the log's owner calls Note and sync_ns. Any thread may call Inline.
class SyncPolicy {
 public:
  // Syncs run inline while they take less than `quick_us`.
  explicit SyncPolicy(int64_t quick_us) : quick_ns_(quick_us * 1000) {}

  bool Inline() const { return inline_.load(std::memory_order_relaxed); }

  // Returns the moving average of the time of a sync.
  int64_t sync_ns() const { return sync_ns_; }

  void Note(int64_t ns) {
    // A stall counts in full and fades slowly, so a stalling disk delays a net loop only once.
    const bool stalled = ns > kStall * quick_ns_;
    sync_ns_ = sync_ns_ == kUnknown || stalled ? ns : sync_ns_ + (ns - sync_ns_) / kSmoothing;
    inline_.store(sync_ns_ < quick_ns_, std::memory_order_relaxed);
  }

 private:
  static constexpr int64_t kUnknown = std::numeric_limits<int64_t>::max();
  static constexpr int64_t kStall = 20;
  static constexpr int64_t kSmoothing = 8;

  const int64_t quick_ns_;
  std::atomic<bool> inline_{false};  // false until the first sync is timed
  int64_t sync_ns_ = kUnknown;
};

}  // namespace kiwi::raft
