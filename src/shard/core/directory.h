// The directory lists the shards of a cluster, their nodes and their slots. The first shard keeps it in
// its log, and the others keep a copy in theirs. It only tells where to look: each shard's own state
// decides which commands it runs (state.h).
#pragma once

#include <algorithm>
#include <cstdint>
#include <string>
#include <tuple>
#include <vector>

#include "identity/view.h"
#include "shard/core/slots.h"

namespace kiwi::shard {

// Returns the number that follows `last` among a shard's migrations, the epochs, or the versions of the directory or the users.
// It exceeds all numbers of earlier generations, even those that a recovery has lost.
inline uint64_t NextNumber(uint64_t last, uint64_t generation) {
  const uint64_t recoveries = std::max<uint64_t>(identity::GenerationNumber(generation), 1) - 1;
  return std::max(last, recoveries * 1'000'000'000) + 1;
}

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
  std::string name;  // These are the 40 hexadecimal digits of CLUSTER MYSHARDID.
  uint64_t generation = 0;
  uint64_t membership_index = 0;  // The shard's log had these nodes at this index.
  std::vector<NodeInfo> nodes;    // They ascend by id.
  bool draining = false;          // The shard is to give up its slots.
  uint64_t users_version = 0;     // The shard has had this version of the users.

  const NodeInfo* FindNode(uint64_t node_id) const {
    const auto node = std::ranges::find(nodes, node_id, &NodeInfo::id);
    return node == nodes.end() ? nullptr : &*node;
  }
  static auto Fields(auto& s) {
    return std::tie(s.id, s.name, s.generation, s.membership_index, s.nodes, s.draining,
                    s.users_version);
  }
  bool operator==(const ShardInfo&) const = default;
};

// A spare is a blank node that may take the place of a member.
struct Spare {
  Address address;
  // The spare is reserved to replace this node of this shard. Both are 0 while it is free.
  ShardId shard = kNoShard;
  uint64_t replaces = 0;

  static auto Fields(auto& s) { return std::tie(s.address, s.shard, s.replaces); }
  bool operator==(const Spare&) const = default;
};

struct Directory {
  uint64_t version = 0;  // The first shard raises it with each change.
  ShardId last_id = kNoShard;
  std::vector<ShardInfo> shards;  // They ascend by id.
  // A copy may be ahead of its version, because shards learn of their own migrations first.
  SlotMap slots;
  bool balancing = true;  // The balancer carries out its plans.
  std::vector<Spare> spares;

  // Adds or replaces the entry of a shard, but keeps whether it is draining.
  void Put(ShardInfo shard);
  // Becomes the higher version of the two, with the newer epochs and generations of both.
  void Merge(Directory other);
  const ShardInfo* Find(ShardId id) const {
    const auto shard = std::ranges::find(shards, id, &ShardInfo::id);
    return shard == shards.end() ? nullptr : &*shard;
  }
  static auto Fields(auto& d) {
    return std::tie(d.version, d.last_id, d.shards, d.slots, d.balancing, d.spares);
  }
  bool operator==(const Directory&) const = default;
};

}  // namespace kiwi::shard
