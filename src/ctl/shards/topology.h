// Reads the shards of a cluster, their slots and their nodes from SHARD STATUS.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/clock.h"
#include "base/status.h"
#include "cluster/shards/core/slots.h"
#include "ctl/cluster_client.h"

namespace kiwi::ctl {

struct ShardNode {
  uint64_t id = 0;   // Unique only within the shard.
  std::string name;  // CLUSTER MYID.
  Address address;   // Uses the node's TLS port if kiwi-ctl uses TLS.
  std::string raft_address;
};

struct Shard {
  shards::ShardId id = shards::kNoShard;
  std::string name;  // CLUSTER MYSHARDID.
  shards::SlotSet slots;
  bool draining = false;
  bool ok = false;
  bool migrating = false;
  bool archived = false;
  uint64_t leader = 0;  // A node id, or 0 if no leader is known.
  int64_t keys = 0;
  int64_t bytes = 0;
  std::vector<ShardNode> nodes;

  std::string Label() const { return shards::ShardName(id); }
};

// One node's view of all shards at one moment.
struct Topology {
  std::string cluster_id;
  int64_t version = 0;
  shards::ShardId own = shards::kNoShard;  // The shard of the node that answered.
  bool balancing = false;
  std::vector<Shard> shards;  // Sorted by id. Empty in a cluster without shards.

  bool sharded() const { return !shards.empty(); }
  // Returns null if there is no such shard.
  const Shard* Find(shards::ShardId id) const;
};

// Parses text such as "0-99 200-200". Returns kInvalidArgument for anything else.
Result<shards::SlotSet> ParseSlots(std::string_view text);

// Formats slots for display. A long list of ranges is truncated.
std::string DescribeSlots(const shards::SlotSet& slots);

// Parses a reply to SHARD STATUS. A server that cannot have shards, or does not know the command,
// yields a topology without shards. Other errors, such as a missing permission, become
// kInvalidArgument.
Result<Topology> ParseTopology(const Value& reply, bool tls);

// Reads the topology from the first of `options.nodes` that answers. Works without a leader.
Result<Topology> ReadTopology(const ClusterClientOptions& options, Clock* clock);

// Reads the topology from `node`, with a single attempt and a short timeout.
Result<Topology> PeekTopology(const Address& node, const ClusterClientOptions& options);

// Returns a copy of `options` whose nodes are those of `shard`, leader first. A ClusterClient with
// these options acts on that shard.
ClusterClientOptions OptionsFor(const Shard& shard, ClusterClientOptions options);

// Tells the user that the command acts only on the shard of --node. Fails if the given nodes belong
// to several shards, because node ids are unique only within a shard.
Status AnnounceShard(const ClusterClientOptions& options);

}  // namespace kiwi::ctl
