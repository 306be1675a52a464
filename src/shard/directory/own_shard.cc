#include "shard/directory/own_shard.h"

#include <algorithm>

namespace kiwi::shard {

ShardInfo DescribeOwnShard(ShardId id, const raft::Membership& membership,
                           const commands::ClusterState& roster) {
  ShardInfo shard;
  shard.id = id;
  shard.name = roster.replication_id;
  shard.cluster_id = membership.cluster_id;
  shard.membership_index = membership.index;
  for (const commands::ClusterNode& node : roster.nodes) {
    const raft::Member* const member = membership.Find(node.node);
    if (member == nullptr) continue;
    shard.nodes.push_back({.id = node.node,
                           .name = node.id,
                           .address = {.host = member->raft_host, .port = member->raft_port},
                           .client_host = node.host,
                           .client_port = node.port == node.tls_port ? 0 : node.port,
                           .client_tls_port = node.tls_port,
                           .voter = std::ranges::binary_search(membership.voters, node.node)});
  }
  return shard;
}

Status CheckListed(const ShardState& state) {
  if (!state.sharded() || state.directory.Find(state.id) != nullptr) return {};
  return {StatusCode::kInvalidArgument,
          "this shard is no longer part of the sharded cluster: use a node of another shard"};
}

}  // namespace kiwi::shard
