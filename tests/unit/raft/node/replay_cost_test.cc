#include "raft/node/replay_cost.h"

#include <gtest/gtest.h>

#include <chrono>
#include <cstdint>
#include <thread>

#include "base/clock.h"
#include "raft/node/node_options.h"

namespace kiwi::raft {
namespace {

constexpr int64_t Ms(int64_t ms) { return ms * kNsPerMs; }

void UseProcessor(int64_t ns) {
  const int64_t end_ns = ThreadProcessorNs() + ns;
  while (ThreadProcessorNs() < end_ns) continue;
}

TEST(ReplayTimer, CountsWorkButNotWaits) {
  const ReplayTimer timer(Ticks::Now());
  UseProcessor(Ms(5));
  std::this_thread::sleep_for(std::chrono::milliseconds(50));
  const int64_t ns = timer.Stop(Ticks::Now());
  EXPECT_GE(ns, Ms(5));
  EXPECT_LT(ns, Ms(40));
}

TEST(CheckpointCost, FollowsLastCheckpointAndState) {
  CheckpointCost cost;
  EXPECT_EQ(cost.EstimateNs(1000), 2000);
  cost.Record(1000, 500, 9500);
  EXPECT_EQ(cost.EstimateNs(1000), 10'000);
  EXPECT_EQ(cost.EstimateNs(500), 5000);
  EXPECT_EQ(cost.EstimateNs(2000), 12'000);
}

TEST(ReplayLimit, KeepsReplayOfSmallStateShort) {
  const ReplayLimit limit({}, Ms(10), 1);
  EXPECT_FALSE(limit.Due(Ms(1400), Ms(3'600'000)));
  EXPECT_TRUE(limit.Due(Ms(1500), Ms(1500)));
  EXPECT_FALSE(ReplayLimit({}, Ms(10), 1.1).Due(Ms(1500), Ms(1500)));
}

TEST(ReplayLimit, BoundsShareOfLargeCheckpoints) {
  const ReplayLimit limit({}, Ms(4000), 1);
  EXPECT_FALSE(limit.Due(Ms(100'000), Ms(19'000)));
  EXPECT_TRUE(limit.Due(Ms(20'000), Ms(20'000)));
  // A node that is mostly idle rests longer, but then accepts a shorter replay.
  EXPECT_FALSE(limit.Due(Ms(4000), Ms(99'000)));
  EXPECT_TRUE(limit.Due(Ms(4000), Ms(100'000)));
  EXPECT_FALSE(limit.Due(Ms(3900), Ms(3'600'000)));
}

TEST(ReplayLimit, ScalesWithOptions) {
  const ReplayLimit more_bytes({.growth_bytes = 480 << 20}, 0, 1);
  EXPECT_FALSE(more_bytes.Due(Ms(14'000), Ms(60'000)));
  EXPECT_TRUE(more_bytes.Due(Ms(15'000), Ms(60'000)));
  EXPECT_FALSE(ReplayLimit({.growth_bytes = 1 << 20}, 0, 1).Due(Ms(1400), Ms(60'000)));
  EXPECT_TRUE(ReplayLimit({.growth_percent = 50}, Ms(4000), 1).Due(Ms(10'000), Ms(10'000)));
}

TEST(ReplayLimit, HurriesCheckpointThatLongReplayOutgrows) {
  const ReplayLimit limit({}, Ms(4000), 1);
  EXPECT_TRUE(limit.Urgent(Ms(20'000), Ms(2100), 0.5));
  EXPECT_FALSE(limit.Urgent(Ms(20'000), Ms(1900), 0.5));
  EXPECT_FALSE(limit.Urgent(Ms(1000), Ms(1000), 0));
}

TEST(ReplayLimit, ShutdownWaitsOnlyIfThatIsQuickerAndFits) {
  const ReplayLimit limit({}, Ms(4000), 1);
  EXPECT_TRUE(limit.PaysAtShutdown(Ms(5000), 0, Ms(9000)));
  EXPECT_FALSE(limit.PaysAtShutdown(Ms(3000), 0, Ms(9000)));
  EXPECT_FALSE(limit.PaysAtShutdown(Ms(60'000), 0, Ms(3000)));
  EXPECT_TRUE(limit.PaysAtShutdown(Ms(3000), 0.5, Ms(3000)));
  EXPECT_FALSE(limit.PaysAtShutdown(Ms(400), 1, Ms(9000)));
}

}  // namespace
}  // namespace kiwi::raft
