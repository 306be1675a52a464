// Creates the monitoring services and wires them together.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <string>
#include <utility>

#include "base/metrics/report.h"
#include "keyspace/keyspace.h"
#include "monitoring/command_log.h"
#include "monitoring/latency.h"
#include "monitoring/metrics_service.h"
#include "monitoring/top/profiler.h"

namespace kiwi::monitoring {

// Reports the memory usage of the process, and remembers its peak. Thread-safe.
class MemoryMonitor {
 public:
  // The keyspace must outlive the monitor.
  explicit MemoryMonitor(keyspace::Keyspace* keyspace) : keyspace_(*keyspace) {}

  // Records the number of bytes that are allocated now, and returns the highest value so far.
  uint64_t RecordPeak(uint64_t used_bytes);
  void AddStats(metrics::Report& out);

 private:
  keyspace::Keyspace& keyspace_;
  std::atomic<uint64_t> peak_bytes_{0};
  std::atomic<uint64_t> startup_bytes_{
      // All memory except the dataset, measured at the first report.
      0};
};

struct Services {
  // The objects passed by pointer must outlive this struct. `add_stats` must add the statistics of
  // all features to a report, including those of the monitoring services themselves.
  Services(const MetricsOptions& options, const MetricsService::Sources& sources,
           request::CommandRecorder* recorder, peers::PeerCalls* peers, std::string log_dir,
           std::function<void(metrics::Report&)> add_stats);

  metrics::Registry registry;
  CommandLogs command_logs;
  LatencyMonitor latency;
  SlowCallRecorder slow_calls;
  StallWatch stall_watch;
  MemoryMonitor memory;
  Profiler profiler;
  MetricsService metrics;
};

}  // namespace kiwi::monitoring
