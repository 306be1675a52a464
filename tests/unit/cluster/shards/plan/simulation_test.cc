// Balances 100 simulated shards of three nodes, and prints the figures.
#include <gmock/gmock.h>
#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <vector>

#include "base/fields.h"
#include "base/random.h"
#include "unit/cluster/shards/plan/world.h"

namespace kiwi::shards {
namespace {

constexpr ShardId kShards = 100;

void Balance(World& world) {
  double total = 0;
  for (ShardId id = 1; id <= kShards; ++id) total += static_cast<double>(world.BytesOf(id));
  const double mean = total / kShards;
  double needed = 0;
  for (ShardId id = 1; id <= kShards; ++id) {
    needed += std::max(0.0, static_cast<double>(world.BytesOf(id)) - mean);
  }

  const int seconds = world.Settle();
  ASSERT_GT(seconds, 0);
  for (ShardId id = 1; id <= kShards; ++id)
    EXPECT_NEAR(world.BytesOf(id), mean, 0.051 * mean) << id;
  EXPECT_EQ(world.migrations_at_once(), kMigrationsAtOnceMax);

  // Nothing oscillates: no slot moves twice, and hardly more bytes move than necessary.
  uint64_t bytes = 0;
  SlotSet moved;
  for (const Action& action : world.actions()) {
    EXPECT_FALSE(moved.Overlaps(action.slots)) << action.description;
    moved = moved | action.slots;
    bytes += action.bytes;
  }
  EXPECT_LE(bytes, 1.05 * needed);

  const Directory& directory = world.snapshot().directory;
  fmt::print("{} in all: balanced in {} s by {} migrations of {}; directory: {} runs, {}\n",
             DescribeBytes(static_cast<uint64_t>(total)), seconds, world.actions().size(),
             DescribeBytes(bytes), directory.slots.runs().size(),
             DescribeBytes(Encode(directory).size()));
}

TEST(Simulation, GrowsFromFiftyToOneHundredShards) {
  World world(kShards / 2, 3);
  Random random(1);
  world.Fill([&](int) { return 8 * kMB + random.Below(9 * kMB); });
  for (ShardId id = kShards / 2; id < kShards; ++id) world.AddShard(3);
  Balance(world);
}

// Every tenth shard has four times the data of the others.
TEST(Simulation, EvensOutSkewedShards) {
  World world(kShards, 3);
  Random random(2);
  world.Fill([&](int slot) {
    return (slot * kShards / kSlotCount % 10 == 0 ? 4 : 1) * (6 * kMB + random.Below(7 * kMB));
  });
  Balance(world);
}

}  // namespace
}  // namespace kiwi::shards
