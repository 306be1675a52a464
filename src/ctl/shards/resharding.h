// `kiwi-ctl shard add`, `shard remove` and `rebalance`. They print their plan and their progress, and succeed
// only when all is done. With `dry_run` they change nothing.
//
// They leave the balancer on, because an interrupted command could not turn it on again. Instead they follow the
// balancer's own plan, wait for its migrations, and ask for a new plan whenever it has moved slots.
#pragma once

#include "base/status.h"
#include "ctl/cluster_client.h"
#include "ctl/shards/deployment_client.h"
#include "shard/core/slots.h"

namespace kiwi::ctl {

// Makes a shard of the empty cluster that has a node with the client address `node`, and moves slots there.
Status AddShard(DeploymentClient* deployment, const Address& node, bool dry_run);

// Adds a shard as AddShard does, but moves no slots. It changes nothing if the cluster is a shard already.
Status EnlistShard(DeploymentClient* deployment, const Address& node);

// Moves all slots away from a shard, and removes it.
Status RemoveShard(DeploymentClient* deployment, shard::ShardId id, bool dry_run);

// Removes the shard that has a node with this raft address. Succeeds if there is none, so it can be repeated.
Status RemoveShardAt(DeploymentClient* deployment, const Address& raft_address, bool dry_run);

// Moves slots until the shards hold about the same amount of data.
Status Rebalance(DeploymentClient* deployment, bool dry_run);

}  // namespace kiwi::ctl
