#include "commands/cluster/deployment.h"

#include <algorithm>
#include <map>
#include <utility>

namespace kiwi::commands {
namespace {

// The last four decimal digits of an epoch are the shard's number, and the others are its term.
uint64_t EpochOfShard(shard::ShardId id, uint64_t term) { return term * 10'000 + id % 10'000; }

ClusterState DescribeOtherShard(const shard::ShardInfo& info, const shard::ShardSummary& summary,
                                bool tls) {
  ClusterState cluster;
  cluster.enabled = true;
  cluster.ok = summary.ok;
  cluster.term = summary.term;
  cluster.replication_id = info.name;
  for (const shard::NodeInfo& listed : info.nodes) {
    ClusterNode& node = cluster.nodes.emplace_back();
    node.node = listed.id;
    node.id = listed.name;
    node.host = listed.client_host;
    node.port = listed.ClientPort(tls);
    node.tls_port = listed.client_tls_port;
    node.bus_port = listed.address.port;
    node.leader = listed.id == summary.leader;
    node.failed = node.leader ? !summary.ok : std::ranges::count(summary.failed, listed.id) > 0;
    node.linked = !node.failed;
  }
  return cluster;
}

// Makes a node the master if the leader or its address is unknown. That node redirects the clients.
void EnsureMaster(ClusterState& cluster) {
  if (cluster.leader() != nullptr && cluster.leader()->reachable()) return;
  const auto merit = [](const ClusterNode& node) {
    return std::pair(node.reachable(), !node.failed);
  };
  const auto master = std::ranges::max_element(cluster.nodes, {}, merit);
  if (master == cluster.nodes.end()) return;
  for (ClusterNode& node : cluster.nodes) node.leader = false;
  master->leader = true;
  master->failed = !cluster.ok && master->node != cluster.own;
}

std::map<shard::ShardId, std::vector<shard::SlotRange>> RangesByOwner(const shard::SlotMap& map) {
  std::map<shard::ShardId, std::vector<shard::SlotRange>> owners;
  for (const shard::SlotMap::Run& run : map.runs()) {
    std::vector<shard::SlotRange>& ranges = owners[run.owner];
    if (!ranges.empty() && ranges.back().last + 1 == run.range.first) {
      ranges.back().last = run.range.last;
    } else {
      ranges.push_back(run.range);
    }
  }
  return owners;
}

}  // namespace

size_t DeployedShard::slot_count() const {
  size_t count = 0;
  for (const shard::SlotRange& range : slots) count += range.last - range.first + 1U;
  return count;
}

Deployment DescribeDeployment(const ClusterState& own, const KnownShards* known, bool tls) {
  Deployment deployment;
  if (known == nullptr || !known->state->sharded()) {
    DeployedShard only = {.cluster = own.For(tls), .slots = {}, .epoch = own.term};
    if (known != nullptr && known->awaits_shard) {
      only.cluster.ok = false;
    } else if (own.leader() != nullptr) {
      only.slots = shard::SlotSet::All().ranges();
    }
    deployment.shards.push_back(std::move(only));
    return deployment;
  }

  const shard::ShardState& state = *known->state;
  auto ranges = RangesByOwner(state.directory.slots);
  const auto add = [&](shard::ShardId id, ClusterState cluster) {
    if (id == state.id) deployment.own_index = deployment.shards.size();
    EnsureMaster(cluster);
    const uint64_t epoch = EpochOfShard(id, cluster.term);
    deployment.shards.push_back(
        {.cluster = std::move(cluster), .slots = std::move(ranges[id]), .epoch = epoch});
  };
  for (size_t i = 0; i < state.directory.shards.size(); ++i) {
    const shard::ShardInfo& info = state.directory.shards[i];
    add(info.id,
        info.id == state.id ? own.For(tls) : DescribeOtherShard(info, known->summaries[i], tls));
  }
  // A shard that was removed, or is not listed yet, still shows itself.
  if (state.directory.Find(state.id) == nullptr) add(state.id, own.For(tls));
  return deployment;
}

}  // namespace kiwi::commands
