// Describes all shards as a cluster client sees them. A cluster without shards is a deployment of one shard.
#pragma once

#include <cstddef>
#include <cstdint>
#include <vector>

#include "commands/views/cluster_state.h"
#include "commands/views/shards_view.h"
#include "shard/core/slots.h"

namespace kiwi::commands {

struct DeployedShard {
  ClusterState cluster;                 // Its field `own` is 0 unless this node is a member.
  std::vector<shard::SlotRange> slots;  // They ascend, and no two of them touch.
  uint64_t epoch = 0;                   // No two shards have the same one.

  size_t slot_count() const;
};

struct Deployment {
  std::vector<DeployedShard> shards;
  size_t own_index = 0;

  const DeployedShard& own() const { return shards[own_index]; }
};

// Joins the live state of this node's cluster with what the node knows of other shards. `known` may be null.
// With `tls`, each node's `port` is its TLS port.
//
// In a sharded cluster, a shard without a leader keeps its slots and has a failed master, because clients
// refuse a map that lacks slots.
Deployment DescribeDeployment(const ClusterState& own, const KnownShards* known, bool tls);

}  // namespace kiwi::commands
