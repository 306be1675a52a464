#include "base/fault/skewed_clock.h"

#include <gtest/gtest.h>

#include "testing/manual_clock.h"

namespace kiwi::fault {
namespace {

TEST(SkewedClock, MatchesRealClockByDefault) {
  ManualClock truth(1'000'000);
  SkewedClock clock(&truth);
  EXPECT_EQ(clock.WallMs(), truth.WallMs());
  EXPECT_EQ(clock.MonotonicNs(), truth.MonotonicNs());
}

TEST(SkewedClock, WallClockJumpsBothWays) {
  ManualClock truth(1'000'000);
  SkewedClock clock(&truth);
  clock.SetSkewMs(5000);
  EXPECT_EQ(clock.WallMs(), 1'005'000);
  clock.SetSkewMs(-2000);
  EXPECT_EQ(clock.WallMs(), 998'000);
  EXPECT_EQ(clock.MonotonicNs(), truth.MonotonicNs());
  clock.SetSkewMs(0);
  EXPECT_EQ(clock.WallMs(), truth.WallMs());
}

TEST(SkewedClock, TheMonotonicClockDriftsWithoutAJump) {
  ManualClock truth(1'000'000);
  SkewedClock clock(&truth);
  const int64_t begin_ns = clock.MonotonicNs();
  clock.SetDriftPercent(10);
  EXPECT_EQ(clock.MonotonicNs(), begin_ns);
  truth.AdvanceMs(1000);
  EXPECT_EQ(clock.MonotonicNs() - begin_ns, 1'100'000'000);
  clock.SetDriftPercent(-50);
  truth.AdvanceMs(1000);
  EXPECT_EQ(clock.MonotonicNs() - begin_ns, 1'600'000'000);
  clock.SetDriftPercent(0);
  truth.AdvanceMs(1000);
  EXPECT_EQ(clock.MonotonicNs() - begin_ns, 2'600'000'000) << "what was lost stays lost";
}

}  // namespace
}  // namespace kiwi::fault
