// Gives the balancer (shard/balancer) the facts that only the server has. Any thread that may wait can call
// these functions.
#pragma once

#include "base/status.h"
#include "config/config.h"
#include "shard/core/report.h"
#include "shard/plan/snapshot.h"

namespace kiwi::server {

struct Components;

shard::Policy BalancerPolicyOf(const config::Config& config);
// Fills in the host, the zone, the load, the memory, and the disk with the least free space.
shard::Vitals MeasureMachine(const config::Config& config);
// Returns ok if this node would join a cluster that adds it. The node checks this again when it is invited.
Status CheckInvitable(Components& parts);

}  // namespace kiwi::server
