// The shortest of the durations of about the last ten seconds. Unlike a mean, it does not rise with
// the load that it is meant to bound.
#pragma once

#include <algorithm>
#include <cstdint>

namespace kiwi::scheduler {

// Not thread-safe. Times are monotonic.
class RecentMin {
 public:
  void Add(int64_t ns, int64_t now_ns) {
    if (now_ns - since_ns_ > kHalfNs) {
      previous_ns_ = current_ns_;
      current_ns_ = ns;
      since_ns_ = now_ns;
    }
    current_ns_ = std::min(current_ns_, ns);
  }
  // Returns 0 at first.
  int64_t ns() const {
    return previous_ns_ == 0 ? current_ns_ : std::min(previous_ns_, current_ns_);
  }

 private:
  static constexpr int64_t kHalfNs = 5'000'000'000;

  int64_t since_ns_ = -2 * kHalfNs;
  int64_t previous_ns_ = 0;
  int64_t current_ns_ = 0;
};

}  // namespace kiwi::scheduler
