// Finds out whether a cluster can become a shard. The answer only spares the operator a half-done change:
// the cluster's own log decides when it joins (shard/core/directory_change.h).
#pragma once

#include <cstdint>
#include <optional>
#include <tuple>

#include "base/status.h"
#include "shard/core/directory.h"
#include "shard/core/directory_change.h"
#include "shard/node/waiter.h"

namespace kiwi::shard {

// The request of Method::kInvite. Without `join` it only asks.
struct Invitation {
  uint64_t cluster_id = 0;  // Only this cluster may join.
  std::optional<JoinDeployment> join;

  static auto Fields(auto& i) { return std::tie(i.cluster_id, i.join); }
};

// The reply to an invitation describes the cluster as one of its nodes sees it.
struct Candidate {
  uint64_t node = 0;
  uint64_t leader = 0;
  uint64_t deployment = 0;  // It is 0 unless the cluster is a shard.
  bool has_keys = false;    // It is known only of a cluster that is no shard.
  ShardInfo shard;
  bool accepts_invitations = true;

  static auto Fields(auto& c) {
    return std::tie(c.node, c.leader, c.deployment, c.has_keys, c.shard, c.accepts_invitations);
  }
};

// The functions return kBusy if a later attempt may succeed, and otherwise kInvalidArgument.

// Sends an invitation to a node, and returns its reply.
Result<Candidate> Invite(Waiter& waiter, const Address& address, const Invitation& invitation);

// Returns the cluster of the node at `address`, if it can be a shard beside those of `directory`. The result
// has a leader among its nodes.
Result<Candidate> ExamineCandidate(Waiter& waiter, const Address& address,
                                   const Directory& directory);

// Checks that this node's own cluster can become the first shard. Members that are down do not count.
Status ExamineFounder(Waiter& waiter, const ShardInfo& own);

}  // namespace kiwi::shard
