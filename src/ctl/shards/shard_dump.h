// Reads the replicated state of a shard from its leader, with SHARD DUMP.
#pragma once

#include "base/clock.h"
#include "base/status.h"
#include "ctl/cluster_client.h"
#include "shard/core/reconnect.h"

namespace kiwi::ctl {

// `options` names nodes of one shard. Returns kNotFound if the cluster answers that it is no shard.
Result<shard::ShardDump> DumpShard(const ClusterClientOptions& options, Clock* clock);

}  // namespace kiwi::ctl
