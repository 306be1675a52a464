#include "cluster/shards/plan/health.h"

#include <gmock/gmock.h>

#include "unit/cluster/shards/plan/world.h"

namespace kiwi::shards {
namespace {

using ::testing::HasSubstr;

TEST(Health, FaultGivesZeroWithItsReason) {
  World world(1, 3);
  world.node(1, 2).vitals.fault = "the disk is gone";
  world.Run(1);
  EXPECT_EQ(world.HealthOf(1, 1).score, 100);
  EXPECT_EQ(world.HealthOf(1, 2).score, 0);
  EXPECT_EQ(world.HealthOf(1, 2).reason, "the disk is gone");
}

TEST(Health, SlowSyncsCountOnlyAgainstPeers) {
  World world(1, 3);
  world.node(1, 2).vitals.sync_us = 200'000;
  world.Run(1);
  EXPECT_EQ(world.HealthOf(1, 2).score, 10);
  EXPECT_THAT(world.HealthOf(1, 2).reason, HasSubstr("200 ms for a sync"));
  world.node(1, 1).vitals.sync_us = world.node(1, 3).vitals.sync_us = 150'000;
  world.Run(1);
  EXPECT_EQ(world.HealthOf(1, 2).score, 100);
}

TEST(Health, LoneNodeIsComparedWithOtherShards) {
  World world(2, 1);
  world.node(2, 1).vitals.sync_us = 200'000;
  world.Run(1);
  EXPECT_TRUE(world.HealthOf(2, 1).ill());
}

TEST(Health, LagCountsAgainstOtherFollowers) {
  World world(1, 3);
  world.Run(1);
  Snapshot snapshot = world.snapshot();
  snapshot.reports[0].report.vitals.followers[1].lag_ms = 8000;
  const Health health = Survey(snapshot)[0].Find(3)->health;
  EXPECT_EQ(health.score, 25);
  EXPECT_EQ(health.reason, "it lags 8 s behind its leader");
}

TEST(Health, LoadAloneMakesNoNodeIll) {
  World world(1, 3);
  world.node(1, 1).vitals.load_percent = 5000;
  world.Run(1);
  EXPECT_EQ(world.HealthOf(1, 1).score, 60);
}

TEST(Health, WorstPartCounts) {
  const Health health = ScoreAlone({.memory = {10 * kGB, kGB / 2}, .disk = {100 * kGB, kGB}});
  EXPECT_EQ(health.score, 25);
  EXPECT_EQ(health.reason, "only 1.0 GB of 100.0 GB of disk space are free");
}

TEST(Health, SilenceGivesZeroUnlessTheLeaderHearsTheNode) {
  World world(1, 3);
  world.node(1, 2).runs = false;
  world.node(1, 3).reports = false;
  world.Run(7);
  EXPECT_EQ(world.HealthOf(1, 2).score, 0);
  EXPECT_EQ(world.HealthOf(1, 2).reason, "it has not reported for 7 s");
  EXPECT_EQ(world.HealthOf(1, 3).score, 50);
}

}  // namespace
}  // namespace kiwi::shards
