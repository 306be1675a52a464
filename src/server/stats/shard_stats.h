// Turns what a node knows of its sharded cluster into metrics, fields of INFO and rows of the status page.
// A node without shards has none of them. Any thread may call the functions, which never wait.
#pragma once

#include <prometheus/metric_family.h>

#include <cstdint>
#include <vector>

#include "commands/views/balancer_view.h"
#include "commands/views/info_stats.h"
#include "commands/views/migration_view.h"
#include "commands/views/shards_view.h"

namespace kiwi::server {

struct Components;

struct ShardFigures {
  commands::KnownShards known;
  commands::MigrationStats migrations;
  std::vector<commands::ActionCount> actions;
  uint64_t shared_version = 0;
  int64_t first_shard_silence_ms = 0;
  int score = 0;
};

void AddShardInfo(Components& parts, std::vector<commands::NamedStat>* out);
std::vector<prometheus::MetricFamily> CollectShardMetrics(Components& parts);
// Describes all shards and their nodes. Prometheus does not get these samples, because their total would grow
// with the square of the number of nodes.
std::vector<prometheus::MetricFamily> CollectShardOverview(Components& parts);

}  // namespace kiwi::server
