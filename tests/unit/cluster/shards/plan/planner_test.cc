#include "cluster/shards/plan/planner.h"

#include <gmock/gmock.h>

#include <map>
#include <string>
#include <utility>
#include <vector>

#include "unit/cluster/shards/plan/world.h"

namespace kiwi::shards {
namespace {

using ::testing::ElementsAre;
using ::testing::HasSubstr;
using ::testing::IsEmpty;

auto IsReplacement() {
  return ElementsAre("reserve-spare", "add-learner", "promote", "remove", "forget-spare");
}

TEST(Planner, ReplacesDeadMemberAfterTenMinutes) {
  World world(1, 3);
  world.Fill([](int) { return kMB / 4; });
  world.AddSpare("kiwi-1-1");
  const Address apart = world.AddSpare("elsewhere");
  world.node(1, 3).runs = false;
  world.Run(595);
  EXPECT_THAT(world.actions(), IsEmpty());
  world.Run(200);
  EXPECT_THAT(world.ActionNames(), IsReplacement());
  EXPECT_EQ(world.snapshot().directory.shards[0].nodes.back().address, apart);
  EXPECT_EQ(world.snapshot().directory.shards[0].FindNode(3), nullptr);
}

TEST(Planner, NewFirstLeaderContinuesReplacementAtEachStep) {
  World world(1, 3);
  world.policy.dead_ms = 10'000;
  world.AddSpare("a");
  world.AddSpare("b");
  world.node(1, 3).runs = false;
  size_t seen = 0;
  world.on_second = [&] {
    if (std::exchange(seen, world.actions().size()) != world.actions().size())
      world.ChangeFirstLeader();
  };
  world.Run(200);
  EXPECT_THAT(world.ActionNames(), IsReplacement());
}

TEST(Planner, KeepsVoterIfItsReplacementDies) {
  World world(1, 3);
  world.policy.dead_ms = 10'000;
  world.AddSpare("a");
  world.node(1, 3).runs = false;
  while (world.actions().size() < 2) world.Run(1);
  world.node(1, 4).runs = false;
  world.Run(200);
  EXPECT_THAT(world.ActionNames(),
              ElementsAre("reserve-spare", "add-learner", "remove", "release-spare"));
  EXPECT_NE(world.snapshot().directory.shards[0].FindNode(3), nullptr);
  EXPECT_THAT(world.obstacle(),
              ::testing::ContainsRegex("node 3 .+ of shard 1 is dead, and no spare"));
}

TEST(Planner, KeepsSilentMemberThatItsLeaderHears) {
  World world(2, 3);
  world.AddSpare("a");
  world.node(2, 3).reports = false;
  world.Run(700);
  EXPECT_THAT(world.actions(), IsEmpty());
}

TEST(Planner, DoesNothingWhileMoreThanAThirdLookIll) {
  World world(2, 3);
  world.node(1, 1).vitals.fault = world.node(1, 2).vitals.fault = "broken";
  world.node(2, 1).vitals.fault = "broken";
  world.Run(100);
  EXPECT_THAT(world.actions(), IsEmpty());
  EXPECT_THAT(world.obstacle(), HasSubstr("3 of 6 voters look ill"));
}

TEST(Planner, TakesLeadershipFromIllNodeAfterThirtySeconds) {
  World world(1, 3);
  world.node(1, 1).vitals.sync_us = 500'000;
  world.node(1, 2).vitals.disk.free_bytes = 3 * kGB;
  world.Run(29);
  EXPECT_EQ(world.leader(1), 1U);
  world.Run(100);
  ASSERT_THAT(world.ActionNames(), ElementsAre("transfer-leader"));
  EXPECT_EQ(world.leader(1), 3U);
  EXPECT_THAT(world.actions()[0].description, HasSubstr("500 ms for a sync"));
}

TEST(Planner, SpreadsReplicasOverZonesOnce) {
  World world(1, 3);
  world.node(1, 1).vitals.zone = world.node(1, 2).vitals.zone = "a";
  world.node(1, 3).vitals.zone = "b";
  world.AddSpare("unknown");
  world.AddSpare("in-b", "b");
  world.AddSpare("in-c", "c");
  world.AddSpare("in-d", "d");
  world.Run(300);
  EXPECT_THAT(world.ActionNames(), IsReplacement());
  EXPECT_EQ(world.actions()[0].node, 2U);
  EXPECT_EQ(world.actions()[0].spare.host, "in-c");
}

TEST(Planner, EvensOutLeadersByHost) {
  World world(6, 3);
  for (ShardId shard = 1; shard <= 6; ++shard) {
    for (uint64_t id = 1; id <= 3; ++id) world.node(shard, id).vitals.host = std::to_string(id);
  }
  ASSERT_GE(world.Settle(), 0);
  std::map<uint64_t, int> leaders;
  for (ShardId shard = 1; shard <= 6; ++shard) ++leaders[world.leader(shard)];
  EXPECT_EQ(leaders, (std::map<uint64_t, int>{{1, 2}, {2, 2}, {3, 2}}));
  EXPECT_EQ(world.actions().size(), 4U);
}

TEST(Planner, ReturnsNoLeadershipToNodeThatGaveWay) {
  World world(6, 3);
  for (ShardId shard = 1; shard <= 6; ++shard) {
    for (uint64_t id = 1; id <= 3; ++id) world.node(shard, id).vitals.host = std::to_string(id);
    world.node(shard, 3).vitals.gave_way = true;
  }
  ASSERT_GE(world.Settle(), 0);
  for (ShardId shard = 1; shard <= 6; ++shard) EXPECT_NE(world.leader(shard), 3U);
}

TEST(Planner, SharesEmptySlotsByCountInSingleRanges) {
  World world(1, 1);
  world.AddShard(1);
  world.AddShard(1);
  ASSERT_GE(world.Settle(), 0);
  EXPECT_EQ(world.actions().size(), 2U);
  for (ShardId shard = 1; shard <= 3; ++shard) {
    EXPECT_NEAR(world.SlotsOf(shard).size(), kSlotCount / 3, 1);
    EXPECT_EQ(world.SlotsOf(shard).ranges().size(), 1U);
  }
}

TEST(Planner, BeginsAtTwentyPercentAndEndsWithinFive) {
  World world(2, 1);
  world.Fill([](int slot) { return slot < kSlotCount / 2 ? 118 * kMB / 100 : 82 * kMB / 100; });
  EXPECT_EQ(world.Settle(), 0);
  world.Fill([](int slot) { return slot < kSlotCount / 2 ? 122 * kMB / 100 : 78 * kMB / 100; });
  ASSERT_GT(world.Settle(), 0);
  EXPECT_NEAR(world.BytesOf(1), 8 * kGB, 0.051 * 8 * kGB);
  for (const Action& action : world.actions()) EXPECT_LE(action.bytes, kGB);
}

TEST(Planner, LeavesHugeSlotAloneAndBalancesTheRest) {
  World world(2, 1);
  world.Fill([](int slot) { return slot == 100 ? 50 * kGB : kMB / 8; });
  world.AddShard(1);
  ASSERT_GT(world.Settle(), 0);
  EXPECT_TRUE(world.SlotsOf(1).Contains(100));
  EXPECT_NEAR(world.BytesOf(2), kGB, 0.06 * kGB);
  EXPECT_NEAR(world.BytesOf(3), kGB, 0.06 * kGB);
}

TEST(Planner, SeparatesTwoHugeSlots) {
  World world(3, 1);
  world.Fill([](int slot) { return slot == 7 || slot == 9 ? 2 * kGB : 0; });
  ASSERT_GT(world.Settle(), 0);
  EXPECT_EQ(world.BytesOf(1), 2 * kGB);
}

TEST(Planner, DrainsOnlyToShardsWithRoom) {
  World world(3, 1);
  world.Fill([](int slot) { return slot == 16000 ? 2 * kGB : kMB / 8; });
  world.node(2, 1).vitals.maxmemory.total_bytes = kGB;
  world.Drain(3);
  ASSERT_GT(world.Settle(), 0);
  EXPECT_TRUE(world.SlotsOf(3).empty());
  EXPECT_LE(world.BytesOf(2), kGB - kGB / 10);
}

TEST(Planner, BacksOffFromFailingTargetAndUsesAnother) {
  World world(1, 1);
  world.AddShard(1);
  world.AddShard(1);
  world.fails = [](const Action& action) { return action.target == 2; };
  world.Run(1800);
  EXPECT_GE(world.SlotsOf(3).size(), kSlotCount * 3U / 10);
  EXPECT_LE(world.actions().size(), 12U);
}

TEST(Planner, DrainsAllButASlotThatCannotMove) {
  World world(2, 1);
  world.policy.rest_ms = 1000;
  world.Drain(2);
  world.fails = [](const Action& action) { return action.slots.Contains(12345); };
  world.Run(600);
  EXPECT_EQ(world.SlotsOf(2).ToString(), "12345-12345");
}

TEST(PlanSlots, EvensOutAndDrainsAtOnce) {
  World world(3, 1);
  world.Fill([](int slot) { return slot % 7 * kMB / 16; });
  world.AddShard(1);
  world.AddShard(1);
  world.Drain(2);
  const std::vector<Action> plan = world.PlanAll().value();
  for (const Action& action : plan) world.Commit(action);
  EXPECT_LE(plan.size(), 4U);
  EXPECT_TRUE(world.SlotsOf(2).empty());
  for (const ShardId id : {1, 3, 4, 5}) EXPECT_NEAR(world.BytesOf(id), 768 * kMB, 39 * kMB);
  EXPECT_THAT(world.PlanAll().value(), IsEmpty());
}

TEST(PlanSlots, FailsIfADrainingShardCannotBeEmptied) {
  World world(2, 1);
  world.Fill([](int) { return kMB / 8; });
  world.node(1, 1).vitals.maxmemory.total_bytes = 3 * kGB / 2;
  world.Drain(2);
  EXPECT_EQ(world.PlanAll().status().code(), StatusCode::kNoSpace);
}

TEST(PlanSlots, DrainsIntoAFullCacheInSmallSteps) {
  World world(2, 1);
  world.Fill([](int) { return kMB / 8; });
  world.node(1, 1).vitals.maxmemory.total_bytes = kGB;
  world.node(1, 1).vitals.evicts = true;
  world.Drain(2);
  const std::vector<Action> plan = world.PlanAll().value();
  for (const Action& action : plan) EXPECT_LE(action.bytes, kGB / 4);
  ASSERT_GT(world.Settle(), 0);
  EXPECT_TRUE(world.SlotsOf(2).empty());
}

}  // namespace
}  // namespace kiwi::shards
