// Describes the cluster as clients see it: one master with all slots, and its replicas. The server
// fills in this plain data, and CLUSTER, ROLE, SENTINEL and INFO format it.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

namespace kiwi::commands {

struct ClusterNode {
  uint64_t node = 0;  // raft.node-id
  std::string id;     // 40 hexadecimal digits
  std::string host;   // The address for clients. Empty until the node has announced it.
  int port = 0;       // 0 until the node has announced it.
  int tls_port = 0;   // 0 without TLS. Equal to `port` if the node has no plain port.
  int bus_port = 0;   // The member's raft.port.
  bool leader = false;
  bool linked = true;   // The local node is connected to this member.
  bool failed = false;  // The node has been silent for too long.
  // The Unix time of the member's last message. 0 for the local node, or if none has arrived.
  int64_t heard_ms = 0;
  int64_t lag_s = 0;  // Seconds since heard_ms.
  // The member runs, but cannot serve reads: it is loading its data, or is cut off from the leader.
  bool loading = false;
  // The member's position in the log. A follower knows that of other followers only from their last
  // health summary.
  uint64_t offset = 0;
  int64_t linked_since_ms = 0;  // Unix time, or 0 if unknown.
  uint64_t bytes_queued = 0;    // Waiting to be sent to the node.
  bool voter = true;

  // Returns the replica priority. A Sentinel never promotes a replica with the priority 0.
  int priority() const { return voter ? 100 : 0; }
  bool reachable() const { return !host.empty() && port != 0; }
};

struct ClusterState {
  bool enabled = false;  // cluster-enabled
  bool ok = false;       // A leader is known.
  // The cluster looks like one server: INFO, ROLE and CLIENT LIST show no member as a replica.
  bool hides_members = false;
  // This node calls itself a primary even if it does not lead (docs/decisions/096).
  bool acts_as_primary = false;
  uint64_t own = 0;  // This node's raft.node-id.
  uint64_t term = 0;
  std::string replication_id;  // The cluster's id in 40 hexadecimal digits.
  std::string sentinel_name;   // This node's sentinel-master-name.
  // Sorted by node id. While there is no leader, the previous one keeps its `leader` flag.
  std::vector<ClusterNode> nodes;
  uint64_t messages_sent = 0;
  uint64_t messages_received = 0;

  const ClusterNode* leader() const {
    for (const ClusterNode& node : nodes) {
      if (node.leader) return &node;
    }
    return nullptr;
  }
  const ClusterNode* self() const {
    for (const ClusterNode& node : nodes) {
      if (node.node == own) return &node;
    }
    return nullptr;
  }
  // Returns the state as a client sees it. For a TLS client, each `port` is the node's TLS port.
  ClusterState For(bool tls) const {
    ClusterState seen = *this;
    for (ClusterNode& node : seen.nodes) {
      if (tls) node.port = node.tls_port;
    }
    return seen;
  }
  bool leads() const { return ok && leader() != nullptr && leader()->node == own; }
  // Returns true if INFO, ROLE and HELLO call this node a primary.
  bool is_primary() const { return acts_as_primary || leads(); }
  // Returns the members that this node lists as its replicas.
  std::vector<const ClusterNode*> followers() const {
    std::vector<const ClusterNode*> listed;
    if (hides_members || !leads()) return listed;
    for (const ClusterNode& node : nodes) {
      if (node.node != own && !node.failed && node.reachable()) listed.push_back(&node);
    }
    return listed;
  }
  uint64_t own_offset() const { return self() != nullptr ? self()->offset : 0; }
};

}  // namespace kiwi::commands
