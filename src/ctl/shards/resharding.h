// `kiwi-ctl shard add`, `shard remove` and `rebalance`. They print their plan and their progress, and succeed
// only when all is done. With `dry_run` they change nothing.
//
// They leave the balancer on, because an interrupted command could not turn it on again. Instead they follow the
// balancer's own plan, wait for its migrations, and ask for a new plan whenever it has moved slots.
#pragma once

#include <string>
#include <vector>

#include "base/status.h"
#include "ctl/cluster_client.h"
#include "ctl/shards/directory_client.h"
#include "shard/core/slots.h"

namespace kiwi::ctl {

// Makes a shard of the blank nodes with these raft addresses, unless they are one, and waits until it serves. With
// `rebalance`, it then moves slots there.
Status AddShard(DirectoryClient* directory, const std::vector<std::string>& nodes, bool rebalance,
                bool dry_run);

// Moves all slots away from a shard, and removes it.
Status RemoveShard(DirectoryClient* directory, shard::ShardId id, bool dry_run);

// Removes the shard that has a node with this raft address. Succeeds if there is none, so it can be repeated.
Status RemoveShardAt(DirectoryClient* directory, const Address& raft_address, bool dry_run);

// Moves slots until the shards hold about the same amount of data.
Status Rebalance(DirectoryClient* directory, bool dry_run);

}  // namespace kiwi::ctl
