#include "monitoring/services.h"

#include <utility>

#include "engine/engine.h"

namespace kiwi::monitoring {

Services::Services(const MetricsOptions& options, const MetricsService::Sources& sources,
                   request::CommandRecorder* recorder, peers::PeerCalls* peers, std::string log_dir,
                   std::function<void(metrics::Report&)> add_stats)
    : registry(std::move(add_stats)),
      slow_calls(recorder, &command_logs, &latency, sources.local.clock),
      stall_watch(&sources.local.node(), &latency, std::move(log_dir),
                  sources.local.cluster != nullptr),
      memory(&sources.local.engine->keyspace()),
      profiler(sources.local, recorder, peers, &command_logs[CommandLogKind::kSlow],
               {sources.users, sources.accounts, sources.clients}),
      metrics(options, sources, &registry, &profiler) {}

}  // namespace kiwi::monitoring
