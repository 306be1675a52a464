#include <gtest/gtest.h>

#include "raft/node/checkpoint_scheduler.h"

namespace kiwi::raft {
namespace {

constexpr int64_t kSecondNs = 1'000'000'000;

// The state has 1,000 bytes, and the log holds 1,000 of at most 4,000. So the headroom is 2,000.
CheckpointPacer UsualPacer() { return {1000, 1000, 4000, 0}; }

TEST(CheckpointPacer, KeepsToRateWhileLogGrowsSlowly) {
  CheckpointPacer pacer = UsualPacer();
  pacer.Update(500, 1249);
  EXPECT_EQ(pacer.PauseNs(100, kSecondNs), 4 * kSecondNs);
  EXPECT_EQ(pacer.PauseNs(100, 6 * kSecondNs), 0);
  EXPECT_EQ(pacer.PauseNs(0, kSecondNs), 0);
}

TEST(CheckpointPacer, IgnoresRateWhileLogGrowsQuickly) {
  CheckpointPacer pacer = UsualPacer();
  pacer.Update(500, 1250);
  EXPECT_EQ(pacer.PauseNs(100, kSecondNs), 0);
}

TEST(CheckpointPacer, ReleasesHeadroomWithProgress) {
  CheckpointPacer pacer = UsualPacer();
  EXPECT_EQ(pacer.LogBytesAllowed(), 2000u);
  pacer.Update(500, 2000);
  EXPECT_EQ(pacer.LogBytesAllowed(), 2500u);
  pacer.Update(5000, 2500);  // The estimate of the state's size was too low.
  EXPECT_EQ(pacer.LogBytesAllowed(), 3000u);
}

TEST(CheckpointPacer, GainsHeadroomFromLateCompaction) {
  CheckpointPacer pacer(1000, 4500, 4000, 0);
  EXPECT_EQ(pacer.LogBytesAllowed(), 4500u);
  pacer.Update(1, 4500);
  EXPECT_EQ(pacer.PauseNs(1, 0), 0);
  pacer.Update(0, 1000);
  EXPECT_EQ(pacer.LogBytesAllowed(), 2000u);
}

}  // namespace
}  // namespace kiwi::raft
