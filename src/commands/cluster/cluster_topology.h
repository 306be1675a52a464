// What clients read the shape of a cluster from, in the words of Redis 7.0: CLUSTER SLOTS, SHARDS,
// NODES, INFO, LINKS, and ROLE.
#pragma once

#include <string>

#include "commands/cluster/deployment.h"
#include "commands/views/cluster_state.h"
#include "protocol/reply_writer.h"

namespace kiwi::commands {

// Lists the leader first, and then only replicas that work: clients take every address for usable.
void WriteClusterSlots(const Deployment& deployment, protocol::ReplyWriter& reply);
void WriteClusterShards(const Deployment& deployment, protocol::ReplyWriter& reply);
std::string ClusterNodesText(const Deployment& deployment);
std::string ClusterNodeLine(const DeployedShard& shard, const ClusterNode& node);
std::string ClusterInfoText(const Deployment& deployment);

// These describe only this node's own cluster.
void WriteClusterLinks(const ClusterState& cluster, protocol::ReplyWriter& reply);
void WriteRole(const ClusterState& cluster, protocol::ReplyWriter& reply);

}  // namespace kiwi::commands
