// The options of the statistics, the metrics endpoint and tracing.
#pragma once

#include "config/config.h"
#include "monitoring/otlp_exporter.h"
#include "monitoring/services.h"
#include "request/stats.h"

namespace kiwi::monitoring {

config::Rows MetricsRows(MetricsOptions& o);
config::Rows TracingRows(TracingOptions& o);

// Adds all rows of this folder.
void AddOptions(config::TableBuilder* table);
// Applies the options now and after each change. Per-slot statistics are kept only with
// `cluster_enabled`. Call it before threads start.
void FollowOptions(config::Config* config, Services* services, request::Stats* counters,
                   request::StageStats* stages, bool cluster_enabled);

}  // namespace kiwi::monitoring
