#include "commands/cluster/cluster_topology.h"

#include <algorithm>
#include <vector>

namespace kiwi::commands {

using protocol::ReplyWriter;

namespace {

bool Shown(const ClusterNode& node) { return node.reachable() && (node.leader || !node.failed); }

// Leader first.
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
  const bool plain = node.port != node.tls_port;
  reply.Map(plain && node.tls_port != 0 ? 8 : 7);
  reply.Bulk("id");
  reply.Bulk(node.id);
  if (plain) {
    reply.Bulk("port");
    reply.Integer(node.port);
  }
  if (node.tls_port != 0) {
    reply.Bulk("tls-port");
    reply.Integer(node.tls_port);
  }
  reply.Bulk("ip");
  reply.Bulk(node.host);
  reply.Bulk("endpoint");
  reply.Bulk(node.host);
  reply.Bulk("role");
  reply.Bulk(node.leader ? "master" : "replica");
  reply.Bulk("replication-offset");
  reply.Integer(static_cast<int64_t>(node.offset));
  reply.Bulk("health");
  reply.Bulk(node.failed ? "fail" : node.loading ? "loading" : "online");
}

std::string Line(std::string_view name, std::string_view value) {
  return std::string(name) + ":" + std::string(value) + "\r\n";
}

std::string Line(std::string_view name, uint64_t value) {
  return Line(name, std::to_string(value));
}

}  // namespace

void WriteClusterSlots(const Deployment& deployment, ReplyWriter& reply) {
  struct Served {
    shard::SlotRange range;
    size_t shard_index = 0;
  };
  std::vector<std::vector<const ClusterNode*>> shown;
  std::vector<Served> served;
  for (const DeployedShard& deployed : deployment.shards) {
    std::vector<const ClusterNode*>& nodes = shown.emplace_back(ByRole(deployed.cluster));
    std::erase_if(nodes, [](const ClusterNode* node) { return !Shown(*node); });
    if (nodes.empty() || !nodes.front()->leader) continue;
    for (const shard::SlotRange& range : deployed.slots)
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

void WriteClusterShards(const Deployment& deployment, ReplyWriter& reply) {
  reply.Array(deployment.shards.size());
  for (const DeployedShard& deployed : deployment.shards) {
    std::vector<const ClusterNode*> nodes = ByRole(deployed.cluster);
    std::erase_if(nodes, [](const ClusterNode* node) { return !node->reachable(); });
    reply.Map(2);
    reply.Bulk("slots");
    reply.Array(2 * deployed.slots.size());
    for (const shard::SlotRange& range : deployed.slots) {
      reply.Integer(range.first);
      reply.Integer(range.last);
    }
    reply.Bulk("nodes");
    reply.Array(nodes.size());
    for (const ClusterNode* node : nodes) WriteShardNode(*node, reply);
  }
}

void WriteClusterLinks(const ClusterState& cluster, ReplyWriter& reply) {
  std::vector<const ClusterNode*> linked;
  for (const ClusterNode& node : cluster.nodes) {
    if (node.node != cluster.own && node.linked) linked.push_back(&node);
  }
  reply.Array(linked.size());
  for (const ClusterNode* node : linked) {
    reply.Map(6);
    reply.Bulk("direction");
    reply.Bulk("to");
    reply.Bulk("node");
    reply.Bulk(node->id);
    reply.Bulk("create-time");
    reply.Integer(node->linked_since_ms);
    reply.Bulk("events");
    reply.Bulk(node->bytes_queued > 0 ? "rw" : "r");
    reply.Bulk("send-buffer-allocated");
    reply.Integer(static_cast<int64_t>(node->bytes_queued));
    reply.Bulk("send-buffer-used");
    reply.Integer(static_cast<int64_t>(node->bytes_queued));
  }
}

std::string ClusterNodeLine(const DeployedShard& shard, const ClusterNode& node) {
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
  for (const auto [first, last] : shard.slots) {
    line += " " + std::to_string(first);
    if (last != first) line += "-" + std::to_string(last);
  }
  return line;
}

std::string ClusterNodesText(const Deployment& deployment) {
  std::string text;
  for (const DeployedShard& deployed : deployment.shards) {
    for (const ClusterNode& node : deployed.cluster.nodes)
      text += ClusterNodeLine(deployed, node) + "\n";
  }
  return text;
}

std::string ClusterInfoText(const Deployment& deployment) {
  uint64_t slots = 0;
  uint64_t served = 0;
  uint64_t nodes = 0;
  uint64_t size = 0;
  uint64_t epoch = 0;
  for (const DeployedShard& deployed : deployment.shards) {
    slots += deployed.slot_count();
    if (deployed.cluster.ok) served += deployed.slot_count();
    nodes += deployed.cluster.nodes.size();
    size += !deployed.slots.empty();
    epoch = std::max(epoch, deployed.epoch);
  }
  // The state is that of the own shard, as with cluster-require-full-coverage no.
  const ClusterState& own = deployment.own().cluster;
  return Line("cluster_state", own.ok ? "ok" : "fail") + Line("cluster_slots_assigned", slots) +
         Line("cluster_slots_ok", served) + Line("cluster_slots_pfail", 0) +
         Line("cluster_slots_fail", slots - served) + Line("cluster_known_nodes", nodes) +
         Line("cluster_size", size) + Line("cluster_current_epoch", epoch) +
         Line("cluster_my_epoch", deployment.own().epoch) +
         Line("cluster_stats_messages_sent", own.messages_sent) +
         Line("cluster_stats_messages_received", own.messages_received) +
         Line("total_cluster_links_buffer_limit_exceeded", 0);
}

void WriteRole(const ClusterState& cluster, ReplyWriter& reply) {
  const ClusterNode* const leader = cluster.leader();
  const ClusterNode* const self = cluster.self();
  const auto offset = self != nullptr ? static_cast<int64_t>(self->offset) : 0;
  if (!cluster.leads()) {
    reply.Array(5);
    reply.Bulk("slave");
    reply.Bulk(leader != nullptr ? leader->host : "");
    reply.Integer(leader != nullptr ? leader->port : 0);
    reply.Bulk(cluster.ok ? "connected" : "connect");
    reply.Integer(offset);
    return;
  }
  std::vector<const ClusterNode*> replicas;
  for (const ClusterNode& node : cluster.nodes) {
    if (!node.leader && !node.failed && node.reachable()) replicas.push_back(&node);
  }
  reply.Array(3);
  reply.Bulk("master");
  reply.Integer(offset);
  reply.Array(replicas.size());
  for (const ClusterNode* node : replicas) {
    reply.Array(3);
    reply.Bulk(node->host);
    reply.BulkInteger(node->port);
    reply.BulkInteger(static_cast<int64_t>(node->offset));
  }
}

}  // namespace kiwi::commands
