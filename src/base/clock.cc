#include "base/clock.h"

#include <ctime>
#include <utility>

#if defined(__x86_64__)
#include <cpuid.h>
#endif

namespace kiwi {

// --- clocks ---

namespace {

int64_t ReadNs(clockid_t id) {
  timespec ts;
  clock_gettime(id, &ts);
  return int64_t{ts.tv_sec} * 1'000'000'000 + ts.tv_nsec;
}

class OsClock final : public Clock {
 public:
  int64_t WallMs() override { return WallUs() / 1000; }

  int64_t WallUs() override { return ReadNs(CLOCK_REALTIME) / 1000; }
  // Uses CLOCK_BOOTTIME, because CLOCK_MONOTONIC stops while the machine is suspended. A leader
  // would then wake up believing that its lease is still valid.
  int64_t MonotonicNs() override { return ReadNs(CLOCK_BOOTTIME); }
};

}  // namespace

Clock& SystemClock() {
  static OsClock* const clock = new OsClock;  // never destroyed: threads may outlive main
  return *clock;
}

// --- ticks ---

namespace {

#if defined(__x86_64__)
// Reads the monotonic clock and the time stamp counter at nearly the same moment. Retries if the
// thread was preempted between the reads, which would permanently skew the measured rate.
std::pair<int64_t, uint64_t> ReadBothClocks() {
  constexpr int64_t kApartNsMax = 200;
  for (int attempts_left = 100;; --attempts_left) {
    const int64_t before_ns = SystemClock().MonotonicNs();
    const uint64_t ticks = __builtin_ia32_rdtsc();
    if (SystemClock().MonotonicNs() - before_ns <= kApartNsMax || attempts_left == 0)
      return {before_ns, ticks};
  }
}
#endif

}  // namespace

uint64_t Ticks::Fallback() { return static_cast<uint64_t>(SystemClock().MonotonicNs()); }

Ticks::Rate Ticks::Measure() {
#if defined(__x86_64__)
  constexpr unsigned kAdvancedPowerManagement = 0x80000007;
  constexpr unsigned kInvariantTsc = 1u << 8;
  unsigned eax = 0, ebx = 0, ecx = 0, edx = 0;
  if (__get_cpuid(kAdvancedPowerManagement, &eax, &ebx, &ecx, &edx) != 0 &&
      (edx & kInvariantTsc) != 0) {
    constexpr int64_t kSpanNs = 2'000'000;
    const auto [start_ns, start] = ReadBothClocks();
    while (SystemClock().MonotonicNs() - start_ns < kSpanNs) continue;
    const auto [now_ns, now] = ReadBothClocks();
    const uint64_t ticks = now - start;
    if (ticks > 0) {
      return {true, static_cast<double>(now_ns - start_ns) / static_cast<double>(ticks)};
    }
  }
#endif
  return {};
}

const Ticks::Rate Ticks::rate_ = Ticks::Measure();

}  // namespace kiwi
