#include "raft/node/progress_watch.h"

#include <gtest/gtest.h>

namespace kiwi::raft {
namespace {

class ProgressWatchTest : public ::testing::Test {
 protected:
  void Pass(int64_t ms, int64_t step_ms = 20) {
    for (; ms > 0; ms -= step_ms) {
      sample_.now_ms += step_ms;
      sample_.next_ms = sample_.now_ms + 20;
      watch_.Observe(sample_);
    }
  }

  ProgressWatch watch_;
  ProgressWatch::Sample sample_;
};

TEST_F(ProgressWatchTest, WritesStallUntilTheNextCommit) {
  sample_.writes_wait = true;
  Pass(1900);
  EXPECT_FALSE(watch_.writes_stalled());
  Pass(200);
  EXPECT_TRUE(watch_.writes_stalled());
  EXPECT_FALSE(watch_.disk_stalled());
  ++sample_.commits;
  Pass(20);
  EXPECT_FALSE(watch_.writes_stalled());
}

TEST_F(ProgressWatchTest, StalledDiskHoldsNodeBackOnlyOnceTheCoreWaitsForIt) {
  sample_.disk_busy = true;
  Pass(2100);
  EXPECT_TRUE(watch_.disk_stalled());
  EXPECT_FALSE(watch_.behind_disk());
  sample_.waits_for_disk = true;
  Pass(20);
  EXPECT_TRUE(watch_.behind_disk());
}

TEST_F(ProgressWatchTest, PauseIsNoStall) {
  sample_.disk_busy = sample_.writes_wait = true;
  Pass(100);
  EXPECT_FALSE(watch_.WasPaused(sample_.now_ms));
  EXPECT_TRUE(watch_.WasPaused(sample_.now_ms + 60'000));
  Pass(60'000, /*step_ms=*/60'000);
  EXPECT_FALSE(watch_.disk_stalled() || watch_.writes_stalled());
  EXPECT_TRUE(watch_.WasPaused(sample_.now_ms));
  Pass(500);
  EXPECT_FALSE(watch_.WasPaused(sample_.now_ms));
}

}  // namespace
}  // namespace kiwi::raft
