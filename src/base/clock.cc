#include "base/clock.h"

#include <ctime>

namespace kiwi {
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
  // CLOCK_MONOTONIC stops during a suspend, so a leader would wake up believing that its lease is
  // valid.
  int64_t MonotonicNs() override { return ReadNs(CLOCK_BOOTTIME); }
};

}  // namespace

Clock& SystemClock() {
  static OsClock* const clock = new OsClock;  // never destroyed: threads may outlive main
  return *clock;
}

}  // namespace kiwi
