// Rate limit for a log line that could otherwise flood the log. Thread-safe.
//
//   static LogLimiter limiter(60'000);
//   if (limiter.Due()) KIWI_LOG(kWarn, "…");
#pragma once

#include <atomic>
#include <cstdint>

#include "base/clock.h"

namespace kiwi {

class LogLimiter {
 public:
  explicit constexpr LogLimiter(int64_t interval_ms) : interval_ns_(interval_ms * 1'000'000) {}

  // Returns true on the first call, and then at most once per interval.
  bool Due() {
    const int64_t now_ns = SystemClock().MonotonicNs();
    int64_t due_ns = due_ns_.load(std::memory_order_relaxed);
    return now_ns >= due_ns && due_ns_.compare_exchange_strong(due_ns, now_ns + interval_ns_);
  }

 private:
  const int64_t interval_ns_;
  std::atomic<int64_t> due_ns_{0};
};

}  // namespace kiwi
