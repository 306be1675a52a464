// Decides whether a loop keeps polling briefly before it sleeps, since a wake-up costs more than a
// short spin. When spins end without an event, it backs off exponentially. Loop thread only.
#pragma once

#include <algorithm>
#include <cstdint>

namespace kiwi::net {

class Spinning {
 public:
  // Spins for up to `ns` after an event. 0 disables spinning.
  explicit Spinning(int64_t ns) : ns_(ns) {}

  // Call after each iteration. Returns true if the loop should poll again without sleeping.
  bool KeepPolling(bool had_event, int64_t now_ns) {
    if (had_event) {
      if (spinning_) misses_ = std::max(0, misses_ - 1);
      if (events_to_skip_ > 0) --events_to_skip_;
      since_ns_ = now_ns;
      spinning_ = ns_ > 0 && events_to_skip_ == 0;
    } else if (spinning_ && now_ns - since_ns_ >= ns_) {
      spinning_ = false;
      misses_ = std::min(misses_ + 1, kMissesMax);
      events_to_skip_ = 1 << misses_;
    }
    return spinning_;
  }

 private:
  static constexpr int kMissesMax = 8;

  const int64_t ns_;
  int64_t since_ns_ = 0;  // time of the last event
  bool spinning_ = false;
  int misses_ = 0;          // failed spins minus successful ones
  int events_to_skip_ = 0;  // events left until the next spin
};

}  // namespace kiwi::net
