// Describes this node's own cluster as an entry of the directory.
#pragma once

#include "base/status.h"
#include "commands/views/cluster_state.h"
#include "raft/core/types.h"
#include "shard/core/directory.h"
#include "shard/core/slots.h"
#include "shard/core/state.h"

namespace kiwi::shard {

ShardInfo DescribeOwnShard(ShardId id, const raft::Membership& membership,
                           const commands::ClusterState& roster);

// Returns an error if the shard was removed, or is only half added. Such a shard misses changes of users, so its
// clients must not act on the others.
Status CheckListed(const ShardState& state);

}  // namespace kiwi::shard
