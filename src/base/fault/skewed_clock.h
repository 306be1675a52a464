// A clock for tests, with an offset on the wall clock and a drift on the monotonic one.
#pragma once

#include <atomic>
#include <cstdint>

#include "base/clock.h"
#include "base/mutex.h"

namespace kiwi::fault {

// Thread-safe. Until a drift is set, a read costs one extra load.
class SkewedClock final : public Clock {
 public:
  explicit SkewedClock(Clock* clock) : clock_(clock) {}  // `clock` must outlive this object.

  // Puts the wall clock `ms` ahead of the real one.
  void SetSkewMs(int64_t ms);
  // Makes the monotonic clock run `percent` faster; `percent` must be above -100. The drift
  // accumulated so far is kept, so the clock does not jump.
  void SetDriftPercent(int percent);

  int64_t WallMs() override { return WallUs() / 1000; }
  int64_t WallUs() override { return clock_->WallUs() + skew_us_.load(std::memory_order_relaxed); }
  int64_t MonotonicNs() override;

 private:
  int64_t MonotonicLocked() KIWI_REQUIRES(mu_);

  Clock* const clock_;
  std::atomic<int64_t> skew_us_{0};
  std::atomic<bool> drifts_{false};
  Mutex mu_;
  int drift_percent_ KIWI_GUARDED_BY(mu_) = 0;
  int64_t drift_base_ns_ KIWI_GUARDED_BY(mu_) = 0;   // real time of the last change of drift
  int64_t drift_shown_ns_ KIWI_GUARDED_BY(mu_) = 0;  // skewed time at that moment
};

}  // namespace kiwi::fault
