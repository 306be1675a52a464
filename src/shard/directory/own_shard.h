// Describes this node's own cluster as an entry of the directory.
#pragma once

#include "commands/views/cluster_state.h"
#include "raft/core/types.h"
#include "shard/core/directory.h"
#include "shard/core/slots.h"

namespace kiwi::shard {

ShardInfo DescribeOwnShard(ShardId id, const raft::Membership& membership,
                           const commands::ClusterState& roster);

}  // namespace kiwi::shard
