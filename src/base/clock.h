// Clocks. Code outside base reads the time only through these, so that tests can control it.
#pragma once

#include <cstdint>

namespace kiwi {

// Thread-safe.
class Clock {
 public:
  virtual ~Clock() = default;
  // Time since the Unix epoch. It jumps when the system's clock is set, so use MonotonicNs for
  // durations and deadlines.
  virtual int64_t WallMs() = 0;
  virtual int64_t WallUs() = 0;
  // Time since an arbitrary moment. Never decreases, and keeps counting while the machine is
  // suspended.
  virtual int64_t MonotonicNs() = 0;
};

// The operating system's clocks. Never destroyed.
Clock& SystemClock();

}  // namespace kiwi
