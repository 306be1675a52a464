#include <gtest/gtest.h>

#include "net/loop_impl.h"

namespace kiwi::net {
namespace {

constexpr int64_t kSpinNs = 10'000;

// Returns the time spent spinning while `events` events arrive `distance_ns` apart.
int64_t SpunNs(Spinning& spinning, int events, int64_t distance_ns, int64_t* now_ns) {
  constexpr int64_t kPollNs = 1000;
  int64_t spun_ns = 0;
  for (int i = 0; i < events; ++i) {
    const int64_t next_ns = *now_ns + distance_ns;
    bool continues = spinning.KeepPolling(/*had_event=*/true, *now_ns);
    while (continues && *now_ns + kPollNs < next_ns) {
      *now_ns += kPollNs;
      spun_ns += kPollNs;
      continues = spinning.KeepPolling(/*had_event=*/false, *now_ns);
    }
    *now_ns = next_ns;
  }
  return spun_ns;
}

TEST(SpinningTest, SpinsOnlyWhileEventsAreFrequent) {
  Spinning spinning(kSpinNs);
  int64_t now_ns = 1'000'000;
  EXPECT_GE(SpunNs(spinning, 1000, 5000, &now_ns), 1000 * 3000) << "always awake";
  EXPECT_LE(SpunNs(spinning, 10'000, 50'000, &now_ns), 200 * kSpinNs) << "mostly asleep";
  SpunNs(spinning, 3000, 5000, &now_ns);
  EXPECT_GE(SpunNs(spinning, 1000, 5000, &now_ns), 1000 * 3000) << "awake again";
}

TEST(SpinningTest, CanBeOff) {
  Spinning spinning(0);
  EXPECT_FALSE(spinning.KeepPolling(/*had_event=*/true, 1000));
}

}  // namespace
}  // namespace kiwi::net
