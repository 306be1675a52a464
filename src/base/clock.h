// Sources of time. Code outside base reads the time only through these.
#pragma once

#include <cstdint>

namespace kiwi {

// --- clocks ---

inline constexpr int64_t kNsPerMs = 1'000'000;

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

// --- ticks ---
//
// Cheap timestamps for short durations on hot paths. Uses the processor's time stamp counter if it
// runs at a constant rate on all cores, and the monotonic clock otherwise. On a virtual machine, a
// read took 37 ns, against 81 ns for clock_gettime.
//
// Ticks are meaningful only within one process. Use Clock for times that are stored or replicated.
class Ticks {
 public:
  // Thread-safe.
  static uint64_t Now() {
#if defined(__x86_64__)
    if (rate_.use_counter) [[likely]]
      // The builtin avoids <x86intrin.h>, which adds a second to the compilation of each file.
      return __builtin_ia32_rdtsc();
#endif
    return Fallback();
  }
  // Returns 0 if `end` precedes `start`, since the counters of two cores may differ by a few ticks.
  static uint64_t ToNs(uint64_t start, uint64_t end) {
    if (end <= start) return 0;
    return static_cast<uint64_t>(static_cast<double>(end - start) * rate_.ns_per_tick);
  }

 private:
  struct Rate {
    bool use_counter = false;
    double ns_per_tick = 1;
  };
  static Rate Measure();  // Takes 2 ms; runs before main().
  static uint64_t Fallback();

  static const Rate rate_;
};

// Times a series of consecutive operations with only one clock read each, by using the end time of
// one as the start time of the next.
class LapTimer {
 public:
  LapTimer() : last_(Ticks::Now()) {}
  uint64_t Restart() { return last_ = Ticks::Now(); }
  // Returns the time since the previous lap, or since construction.
  uint64_t LapNs() {
    const uint64_t now = Ticks::Now();
    const uint64_t ns = Ticks::ToNs(last_, now);
    last_ = now;
    return ns;
  }

 private:
  uint64_t last_;
};

}  // namespace kiwi
