// Builds the states of shards for the tests of the directory.
#pragma once

#include <gtest/gtest.h>

#include <cstdint>
#include <string>
#include <vector>

#include "cluster/shards/core/directory_change.h"
#include "cluster/shards/core/generation.h"
#include "cluster/shards/core/state.h"

namespace kiwi::shards {

// Returns the entry of a shard of three nodes, with names and addresses of the usual lengths.
inline ShardInfo ThreeMembers(ShardId id) {
  ShardInfo shard;
  shard.id = id;
  shard.name = std::string(40, 'a');
  shard.generation = (uint64_t{1} << identity::kGenerationRandomBits) + id;
  for (uint64_t node = 1; node <= 3; ++node) {
    const std::string host = "10.0." + std::to_string(id) + "." + std::to_string(node);
    shard.nodes.push_back({.id = node,
                           .name = std::string(40, 'b'),
                           .address = {host, 16379},
                           .client_host = host,
                           .client_port = 6379});
  }
  return shard;
}

// Returns shards that all have the same directory. The first one has all slots.
inline std::vector<ShardState> ListedShards(ShardId count) {
  std::vector<ShardState> shards(count);
  const auto apply = [](ShardState& state, const DirectoryChange& change) {
    EXPECT_EQ(ApplyDirectoryChange(state, change).message(), "");
  };
  apply(shards[0], CreateDirectory{ThreeMembers(1)});
  for (ShardId id = 2; id <= count; ++id) {
    apply(shards[0], ReserveShardId{.shard = id});
    apply(shards[0], ListShard{.entry = ThreeMembers(id)});
  }
  for (ShardId id = 2; id <= count; ++id)
    BeginGeneration(shards[id - 1], {.id = id, .directory = shards[0].directory});
  for (ShardState& state : shards) state.garbage = {};
  return shards;
}

// Changes the two states as a migration does.
inline void HandOver(ShardState& source, ShardState& target, SlotRange range) {
  const SlotSet slots(range);
  const uint64_t epoch = source.directory.slots.HighestEpoch() + 1;
  source.directory.slots.Assign(slots, target.id, epoch);
  target.directory.slots.Assign(slots, target.id, epoch);
  source.owned = source.owned - slots;
  target.owned = target.owned | slots;
}

}  // namespace kiwi::shards
