// Sources of time. Code outside base reads the time only through these.
#pragma once

#include <algorithm>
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

// Marks its lifetime as time in which the thread waits, or works for somebody else. Scopes may
// nest.
class UntimedWait {
 public:
  UntimedWait() = default;
  ~UntimedWait() { total_ticks_ = total_before_ + std::max(Ticks::Now(), begin_) - begin_; }
  UntimedWait(const UntimedWait&) = delete;
  UntimedWait& operator=(const UntimedWait&) = delete;

 private:
  friend class LapTimer;
  static inline constinit thread_local uint64_t total_ticks_ = 0;
  const uint64_t total_before_ = total_ticks_;
  const uint64_t begin_ = Ticks::Now();
};

// Times a series of consecutive operations with only one clock read each, by using the end time of
// one as the start time of the next. Time within a UntimedWait does not count. A thread that takes
// a timer over from another must restart it.
class LapTimer {
 public:
  LapTimer() { Restart(); }
  uint64_t Restart() {
    waited_ = UntimedWait::total_ticks_;
    return last_ = Ticks::Now();
  }
  // Returns the time since the previous lap, or since construction.
  uint64_t LapNs() {
    const uint64_t start = last_ + (UntimedWait::total_ticks_ - waited_);
    return Ticks::ToNs(start, Restart());
  }

 private:
  uint64_t last_ = 0;
  uint64_t waited_ = 0;
};

}  // namespace kiwi
