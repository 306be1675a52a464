// Gives the balancer (shard/balancer) the facts that only the server has. Any thread that may wait can call
// these functions.
#pragma once

#include "config/config.h"
#include "shard/core/report.h"
#include "shard/plan/snapshot.h"

namespace kiwi::server {

shard::Policy BalancerPolicyOf(const config::Config& config);
// Fills in the host, the zone, the load, the memory, and the disk with the least free space.
shard::Vitals MeasureMachine(const config::Config& config);

}  // namespace kiwi::server
