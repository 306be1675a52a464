// The pauses between repeated attempts.
#pragma once

#include <algorithm>
#include <chrono>
#include <cstdint>
#include <utility>

namespace kiwi {
using namespace std::chrono_literals;  // NOLINT(google-build-using-namespace)
}

namespace kiwi::runtime {

using Duration = std::chrono::nanoseconds;

// Pauses that double from `first` up to `longest`. It only does the arithmetic, so state machines
// use it too, and the caller decides what is safe to retry. Not thread-safe.
class Backoff {
 public:
  Backoff(Duration first, Duration longest) : next_(std::min(first, longest)), longest_(longest) {}

  // Returns the next pause.
  Duration Next() { return std::exchange(next_, std::min(2 * next_, longest_)); }
  int64_t NextMs() { return std::chrono::ceil<std::chrono::milliseconds>(Next()).count(); }

 private:
  Duration next_;
  Duration longest_;
};

}  // namespace kiwi::runtime
