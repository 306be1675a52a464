// `kiwi-ctl shard reconnect`: makes one deployment of restored and running shards (shard/core/reconnect.h).
#pragma once

#include <string>
#include <vector>

#include "base/clock.h"
#include "base/status.h"
#include "ctl/cluster_client.h"

namespace kiwi::ctl {

struct ReconnectOptions {
  ClusterClientOptions cluster;
  // Each client address names a node of one more shard. Shards that serve also know each other's addresses.
  std::vector<std::string> others;
  bool accept_loss = false;     // Slots may become empty, or return to an older copy.
  bool forget_missing = false;  // Shards that are neither named nor reachable leave the deployment.
};

// Prints what becomes of the slots. It changes nothing before all checks have passed, and may be repeated.
Status ReconnectShards(const ReconnectOptions& options, Clock* clock);

}  // namespace kiwi::ctl
