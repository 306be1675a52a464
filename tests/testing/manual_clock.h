// A clock that stands still until a test moves it. It is thread-safe.
#pragma once

#include <atomic>
#include <cstdint>

#include "base/clock.h"

namespace kiwi {

class ManualClock final : public Clock {
 public:
  explicit ManualClock(int64_t wall_ms) : now_us_(wall_ms * 1000) {}
  int64_t WallMs() override { return WallUs() / 1000; }
  int64_t WallUs() override { return now_us_ + wall_set_us_; }
  int64_t MonotonicNs() override { return now_us_ * 1000; }
  void AdvanceMs(int64_t ms) { now_us_ += ms * 1000; }
  // Sets the wall clock forward, or back if `ms` is negative. The monotonic clock does not move.
  void SetWallForwardMs(int64_t ms) { wall_set_us_ += ms * 1000; }

 private:
  std::atomic<int64_t> now_us_;
  std::atomic<int64_t> wall_set_us_{0};
};

}  // namespace kiwi
