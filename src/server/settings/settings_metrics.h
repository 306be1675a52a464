// The metrics and tracing sections of the configuration.
#pragma once

#include "config/config.h"
#include "server/components.h"
#include "stats/metrics_service.h"

namespace kiwi::server {

stats::MetricsOptions MakeMetricsOptions(const config::Config& config);
metrics::TracingOptions MakeTracingOptions(const config::Config& config);
// As BindSettings.
void BindMetrics(config::Config* config, Components* parts);

}  // namespace kiwi::server
