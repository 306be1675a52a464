// Builds the topology of the cluster, and formats it as Redis 7.0 does for CLUSTER SLOTS, SHARDS,
// NODES, INFO and LINKS.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <vector>

#include "cluster/shards/core/slots.h"
#include "cluster/shards/directory/directory_service.h"
#include "commands/core/cluster_state.h"
#include "net/resp/reply_writer.h"

namespace kiwi::commands {

struct ShardTopology {
  ClusterState cluster;  // `cluster.own` is 0 unless this node belongs to the shard.
  shards::SlotSet slots;
  uint64_t epoch = 0;  // Unique among the shards.
};

// All shards as a cluster client sees them. A cluster without shards appears as one shard.
struct ClusterTopology {
  std::vector<ShardTopology> shards;
  size_t own_index = 0;

  const ShardTopology& own() const { return shards[own_index]; }
};

// Combines the live state of this node's shard with what the node knows of other shards. `known`
// may be null. With `tls`, each node's `port` is its TLS port.
//
// In a sharded cluster, a leaderless shard is still shown with its slots, under a failed master,
// because clients reject a slot map with gaps.
ClusterTopology DescribeTopology(const ClusterState& own, const shards::KnownShards* known,
                                 bool tls);

// Lists the leader first, and then only healthy replicas, because clients use every listed address.
void WriteClusterSlots(const ClusterTopology& topology, resp::ReplyWriter& reply);
void WriteClusterShards(const ClusterTopology& topology, resp::ReplyWriter& reply);
std::string ClusterNodesText(const ClusterTopology& topology);
std::string ClusterNodeLine(const ShardTopology& shard, const ClusterNode& node);
std::string ClusterInfoText(const ClusterTopology& topology);
// Lists an inbound and an outbound link for each peer that CLUSTER NODES shows as connected.
void WriteClusterLinks(const ClusterTopology& topology, resp::ReplyWriter& reply);

}  // namespace kiwi::commands
