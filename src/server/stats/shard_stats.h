// Turns what a node knows of its sharded cluster into metrics, fields of INFO and rows of the status page.
// A node without shards has none of them. Any thread may call the functions, which never wait.
#pragma once

#include <prometheus/metric_family.h>

#include <cstdint>
#include <vector>

#include "commands/core/info_stats.h"
#include "sharding/balancer/balancer.h"
#include "sharding/directory/directory_service.h"
#include "sharding/migration/migrator.h"
#include "sharding/sharding.h"

namespace kiwi::server {

struct Components;

void AddShardInfo(Components& parts, std::vector<commands::NamedStat>* out);
std::vector<prometheus::MetricFamily> CollectShardMetrics(Components& parts);
// Describes all shards and their nodes. Prometheus does not get these samples, because their total would grow
// with the square of the number of nodes.
std::vector<prometheus::MetricFamily> CollectShardOverview(Components& parts);

}  // namespace kiwi::server
