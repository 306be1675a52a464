#include "cluster/shards/topology.h"

#include <algorithm>
#include <map>
#include <utility>
#include <vector>

#include "base/check.h"
#include "commands/core/operator_commands.h"
#include "raft/node/node.h"

namespace kiwi::commands {

using resp::ReplyWriter;

namespace {

bool Shown(const ClusterNode& node) { return node.reachable() && (node.leader || !node.failed); }

// Returns the nodes with the leader first.
std::vector<const ClusterNode*> ByRole(const ClusterState& cluster) {
  std::vector<const ClusterNode*> nodes;
  nodes.reserve(cluster.nodes.size());
  for (const ClusterNode& node : cluster.nodes) nodes.push_back(&node);
  std::stable_partition(nodes.begin(), nodes.end(),
                        [](const ClusterNode* node) { return node->leader; });
  return nodes;
}

void WriteSlotNode(const ClusterNode& node, ReplyWriter& reply) {
  reply.Array(4);
  reply.Bulk(node.host);
  reply.Integer(node.port);
  reply.Bulk(node.id);
  reply.Map(0);
}

void WriteShardNode(const ClusterNode& node, ReplyWriter& reply) {
  std::vector<MapEntry> entries = {{"id", node.id}};
  if (node.port != node.tls_port) entries.emplace_back("port", node.port);
  if (node.tls_port != 0) entries.emplace_back("tls-port", node.tls_port);
  entries.insert(entries.end(), {{"ip", node.host},
                                 {"endpoint", node.host},
                                 {"role", node.leader ? "master" : "replica"},
                                 {"replication-offset", node.offset},
                                 {"health", node.failed    ? "fail"
                                            : node.loading ? "loading"
                                                           : "online"}});
  ReplyMap(reply, entries);
}

std::string Line(std::string_view name, std::string_view value) {
  return std::string(name) + ":" + std::string(value) + "\r\n";
}

std::string Line(std::string_view name, uint64_t value) {
  return Line(name, std::to_string(value));
}

// Returns the config epoch that clients see. In decimal, it is the shard's term followed by the
// last four digits of the shard id.
uint64_t EpochOfShard(shards::ShardId id, uint64_t term) { return term * 10'000 + id % 10'000; }

ClusterState DescribeOtherShard(const shards::ShardInfo& info, const shards::ShardSummary& summary,
                                bool tls) {
  ClusterState cluster;
  cluster.enabled = true;
  cluster.ok = summary.ok;
  cluster.term = summary.term;
  cluster.replication_id = info.name;
  for (const shards::NodeInfo& listed : info.nodes) {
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

// Presents another node as the master if the leader or its address is unknown. That node then
// redirects the clients.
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

}  // namespace

ClusterTopology DescribeTopology(const ClusterState& own, const shards::KnownShards* known,
                                 bool tls) {
  ClusterTopology topology;
  if (known == nullptr || !known->state->sharded()) {
    ShardTopology only = {.cluster = own.For(tls), .slots = {}, .epoch = own.term};
    if (own.leader() != nullptr) only.slots = shards::SlotSet::All();
    topology.shards.push_back(std::move(only));
    return topology;
  }

  const shards::ShardState& state = *known->state;
  KIWI_DCHECK(known->summaries.size() == state.directory.shards.size(),
              "each shard needs a summary");
  std::map<shards::ShardId, shards::SlotSet> slots;
  for (const shards::SlotMap::Run& run : state.directory.slots.runs())
    slots[run.owner].Append(run.range);
  const auto add = [&](shards::ShardId id, ClusterState cluster) {
    if (id == state.id) topology.own_index = topology.shards.size();
    EnsureMaster(cluster);
    const uint64_t epoch = EpochOfShard(id, cluster.term);
    topology.shards.push_back(
        {.cluster = std::move(cluster), .slots = std::move(slots[id]), .epoch = epoch});
  };
  for (size_t i = 0; i < state.directory.shards.size(); ++i) {
    const shards::ShardInfo& info = state.directory.shards[i];
    add(info.id,
        info.id == state.id ? own.For(tls) : DescribeOtherShard(info, known->summaries[i], tls));
  }
  // A shard that was removed, or is not listed yet, still shows itself.
  if (state.directory.Find(state.id) == nullptr) add(state.id, own.For(tls));
  return topology;
}

void WriteClusterSlots(const ClusterTopology& topology, ReplyWriter& reply) {
  struct Served {
    shards::SlotRange range;
    size_t shard_index = 0;
  };
  std::vector<std::vector<const ClusterNode*>> shown;
  std::vector<Served> served;
  for (const ShardTopology& part : topology.shards) {
    std::vector<const ClusterNode*>& nodes = shown.emplace_back(ByRole(part.cluster));
    std::erase_if(nodes, [](const ClusterNode* node) { return !Shown(*node); });
    if (nodes.empty() || !nodes.front()->leader) continue;
    for (const shards::SlotRange& range : part.slots.ranges())
      served.push_back({range, shown.size() - 1});
  }
  std::ranges::sort(served, {}, [](const Served& s) { return s.range.first; });
  reply.Array(served.size());
  for (const auto& [range, shard_index] : served) {
    reply.Array(2 + shown[shard_index].size());
    reply.Integer(range.first);
    reply.Integer(range.last);
    for (const ClusterNode* node : shown[shard_index]) WriteSlotNode(*node, reply);
  }
}

void WriteClusterShards(const ClusterTopology& topology, ReplyWriter& reply) {
  reply.Array(topology.shards.size());
  for (const ShardTopology& part : topology.shards) {
    std::vector<const ClusterNode*> nodes = ByRole(part.cluster);
    std::erase_if(nodes, [](const ClusterNode* node) { return !node->reachable(); });
    reply.Map(2);
    reply.Bulk("slots");
    reply.Array(2 * part.slots.ranges().size());
    for (const shards::SlotRange& range : part.slots.ranges()) {
      reply.Integer(range.first);
      reply.Integer(range.last);
    }
    reply.Bulk("nodes");
    reply.Array(nodes.size());
    for (const ClusterNode* node : nodes) WriteShardNode(*node, reply);
  }
}

void WriteClusterLinks(const ClusterTopology& topology, ReplyWriter& reply) {
  std::vector<const ClusterNode*> linked;
  for (const ShardTopology& part : topology.shards) {
    for (const ClusterNode& node : part.cluster.nodes) {
      if (node.node != part.cluster.own && node.linked) linked.push_back(&node);
    }
  }
  reply.Array(2 * linked.size());
  for (const ClusterNode* node : linked) {
    for (const bool outgoing : {true, false}) {
      const uint64_t queued = outgoing ? node->bytes_queued : 0;
      ReplyMap(reply, {{"direction", outgoing ? "to" : "from"},
                       {"node", node->id},
                       {"create-time", node->linked_since_ms},
                       {"events", queued > 0 ? "rw" : "r"},
                       {"send-buffer-allocated", queued},
                       {"send-buffer-used", queued}});
    }
  }
}

std::string ClusterNodeLine(const ShardTopology& shard, const ClusterNode& node) {
  const ClusterState& cluster = shard.cluster;
  const ClusterNode* const leader = cluster.leader();
  std::string line = node.id + " " + node.host + ":" + std::to_string(node.port) + "@" +
                     std::to_string(node.bus_port) + " ";
  if (node.node == cluster.own) line += "myself,";
  line += node.leader ? "master" : "slave";
  if (node.failed) line += ",fail";
  line += " " + (node.leader || leader == nullptr ? "-" : leader->id);
  // Replicas show their master's epoch.
  line += " 0 " + std::to_string(node.heard_ms) + " " + std::to_string(shard.epoch);
  line += node.linked ? " connected" : " disconnected";
  if (!node.leader) return line;
  for (const auto [first, last] : shard.slots.ranges()) {
    line += " " + std::to_string(first);
    if (last != first) line += "-" + std::to_string(last);
  }
  return line;
}

std::string ClusterNodesText(const ClusterTopology& topology) {
  std::string text;
  for (const ShardTopology& part : topology.shards) {
    for (const ClusterNode& node : part.cluster.nodes) text += ClusterNodeLine(part, node) + "\n";
  }
  return text;
}

std::string ClusterInfoText(const ClusterTopology& topology) {
  uint64_t slots = 0;
  uint64_t served = 0;
  uint64_t nodes = 0;
  uint64_t size = 0;
  uint64_t epoch = 0;
  for (const ShardTopology& part : topology.shards) {
    slots += part.slots.size();
    if (part.cluster.ok) served += part.slots.size();
    nodes += part.cluster.nodes.size();
    size += !part.slots.empty();
    epoch = std::max(epoch, part.epoch);
  }
  // cluster_state describes only this node's shard, as in Redis with `cluster-require-full-coverage
  // no`.
  const ClusterState& own = topology.own().cluster;
  return Line("cluster_state", own.ok ? "ok" : "fail") + Line("cluster_slots_assigned", slots) +
         Line("cluster_slots_ok", served) + Line("cluster_slots_pfail", 0) +
         Line("cluster_slots_fail", slots - served) + Line("cluster_known_nodes", nodes) +
         Line("cluster_size", size) + Line("cluster_current_epoch", epoch) +
         Line("cluster_my_epoch", topology.own().epoch) +
         Line("cluster_stats_messages_sent", own.messages_sent) +
         Line("cluster_stats_messages_received", own.messages_received) +
         Line("total_cluster_links_buffer_limit_exceeded", 0);
}

}  // namespace kiwi::commands
