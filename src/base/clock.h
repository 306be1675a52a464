// Time, as an interface: nothing outside base asks the operating system what time it is.
#pragma once

#include <cstdint>

namespace kiwi {

// Thread-safe.
class Clock {
 public:
  virtual ~Clock() = default;
  // Since the Unix epoch, milliseconds. Jumps forward and back when the system's clock is set, so
  // durations and deadlines go by MonotonicNs.
  virtual int64_t WallMs() = 0;
  virtual int64_t WallUs() = 0;  // the same in microseconds
  // Nanoseconds since an arbitrary moment. Never falls, and counts the time that the machine sleeps.
  virtual int64_t MonotonicNs() = 0;
};

// The operating system's clocks. Never destroyed.
Clock& SystemClock();

}  // namespace kiwi
