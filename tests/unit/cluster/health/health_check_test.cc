#include "cluster/health/health_check.h"

#include <gtest/gtest.h>

namespace kiwi::membership {
namespace {

TEST(CatchUpTracker, ContinuesWhileRoundsGetShorter) {
  CatchUpTracker tracker;
  tracker.OnRead(/*asked_ms=*/0, /*now_ms=*/20'000);
  tracker.OnRead(100, 20'050);  // Began in the first round, so it says nothing about the second.
  tracker.OnRead(20'100, 25'000);
  tracker.OnRead(25'100, 26'000);
  EXPECT_FALSE(tracker.caught_up());
  tracker.OnRead(26'100, 26'200);
  EXPECT_TRUE(tracker.caught_up());
}

TEST(CatchUpTracker, EndsOnSaturatedCluster) {
  CatchUpTracker tracker;
  tracker.OnRead(0, 2000);
  EXPECT_FALSE(tracker.caught_up());
  tracker.OnRead(2100, 4100);
  EXPECT_TRUE(tracker.caught_up());
}

}  // namespace
}  // namespace kiwi::membership
