// Configuration options for statistics, the metrics endpoint and tracing.
#pragma once

#include "config/config.h"
#include "monitoring/otlp_exporter.h"
#include "monitoring/services.h"
#include "request/batch/stats.h"

namespace kiwi::monitoring {

config::Rows MetricsRows(MetricsOptions& o);
config::Rows TracingRows(TracingOptions& o);

// Adds the monitoring options to the configuration table.
void AddOptions(config::TableBuilder* table);
// Applies the monitoring options now, and again whenever they change. Per-slot statistics are kept
// only if `cluster_enabled` is true. Call this before any threads start.
void FollowOptions(config::Config* config, Services* services, request::Stats* counters,
                   bool cluster_enabled);

}  // namespace kiwi::monitoring
