// The directory lists the shards of a deployment, their nodes and their slots. The first shard keeps it in
// its log, and the others keep a copy in theirs. It only tells where to look: each shard's own state
// decides which commands it runs (state.h).
#pragma once

#include <algorithm>
#include <cstdint>
#include <string>
#include <tuple>
#include <vector>

#include "shard/core/slots.h"

namespace kiwi::shard {

// Other nodes reach a node at this address, which has its raft.port.
struct Address {
  std::string host;
  int port = 0;

  std::string ToString() const { return host + ":" + std::to_string(port); }
  static auto Fields(auto& a) { return std::tie(a.host, a.port); }
  auto operator<=>(const Address&) const = default;
};

struct NodeInfo {
  uint64_t id = 0;   // This is raft.node-id, which is unique only within a shard.
  std::string name;  // These are the 40 hexadecimal digits of CLUSTER MYID.
  Address address;
  std::string client_host;
  int client_port = 0;      // It is 0 if the node has no plain port.
  int client_tls_port = 0;  // It is 0 if the node has no TLS port.
  bool voter = true;

  // Returns the port to which a client is sent, or 0. A TLS client is never sent to a plain port.
  int ClientPort(bool tls) const { return tls || client_port == 0 ? client_tls_port : client_port; }
  static auto Fields(auto& n) {
    return std::tie(n.id, n.name, n.address, n.client_host, n.client_port, n.client_tls_port,
                    n.voter);
  }
  bool operator==(const NodeInfo&) const = default;
};

struct ShardInfo {
  ShardId id = kNoShard;
  std::string name;               // These are the 40 hexadecimal digits of CLUSTER MYSHARDID.
  uint64_t cluster_id = 0;        // It identifies the Raft group.
  uint64_t membership_index = 0;  // The shard's log had these nodes at this index.
  std::vector<NodeInfo> nodes;    // They ascend by id.
  bool draining = false;          // The shard is to give up its slots.

  const NodeInfo* FindNode(uint64_t node_id) const {
    const auto node = std::ranges::find(nodes, node_id, &NodeInfo::id);
    return node == nodes.end() ? nullptr : &*node;
  }
  static auto Fields(auto& s) {
    return std::tie(s.id, s.name, s.cluster_id, s.membership_index, s.nodes, s.draining);
  }
  bool operator==(const ShardInfo&) const = default;
};

// A spare is a running, empty node that may take the place of a member.
struct Spare {
  Address address;
  // The spare is reserved to replace this node of this shard. Both are 0 while it is free.
  ShardId shard = kNoShard;
  uint64_t replaces = 0;

  static auto Fields(auto& s) { return std::tie(s.address, s.shard, s.replaces); }
  bool operator==(const Spare&) const = default;
};

struct Directory {
  uint64_t deployment = 0;  // This random id is drawn when a cluster becomes the first shard.
  uint64_t version = 0;     // The first shard raises it with each change.
  ShardId last_id = kNoShard;
  std::vector<ShardInfo> shards;  // They ascend by id.
  // A copy may be ahead of its version, because shards learn of their own migrations first.
  SlotMap slots;
  bool balancing = true;  // The balancer carries out its plans.
  std::vector<Spare> spares;
  uint64_t origin = 0;  // It is the first deployment id, once there has been another (reconnect.h).

  uint64_t Origin() const { return origin != 0 ? origin : deployment; }
  const ShardInfo* Find(ShardId id) const {
    const auto shard = std::ranges::find(shards, id, &ShardInfo::id);
    return shard == shards.end() ? nullptr : &*shard;
  }
  static auto Fields(auto& d) {
    return std::tie(d.deployment, d.version, d.last_id, d.shards, d.slots, d.balancing, d.spares,
                    d.origin);
  }
  bool operator==(const Directory&) const = default;
};

}  // namespace kiwi::shard
