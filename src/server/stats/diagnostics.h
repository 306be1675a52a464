// Implements commands::DiagnosticsView for a running server.
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "commands/core/diagnostics_view.h"
#include "request/stats.h"
#include "server/stats/command_log.h"
#include "server/stats/info_collector.h"
#include "server/stats/latency.h"

namespace kiwi::server {

// The class is thread-safe.
class Diagnostics final : public commands::DiagnosticsView {
 public:
  // The collaborators must outlive every call.
  Diagnostics(InfoCollector* info, request::Stats* stats, CommandLogs* command_logs,
              LatencyMonitor* latency);

  void CollectInfo(uint32_t needs, commands::InfoStats* stats) override;
  void ResetStats() override;
  std::string AllocatorReport() override;
  void PurgeAllocator() override;
  std::vector<commands::CommandLogEntry> CommandLogEntries(commands::CommandLogKind kind,
                                                           size_t count_max) const override;
  size_t CommandLogLength(commands::CommandLogKind kind) const override;
  void ResetCommandLog(commands::CommandLogKind kind) override;
  int64_t LatencyThresholdMs() const override;
  std::vector<commands::LatencyEvent> LatencyEvents() const override;
  size_t LatencyReset(std::span<const std::string_view> events) override;
  std::vector<commands::CommandHistogram> LatencyHistograms() const override;
  std::vector<commands::SlotTraffic> TrafficBySlot() const override;

 private:
  InfoCollector* const info_;
  request::Stats* const stats_;
  CommandLogs& command_logs_;
  LatencyMonitor* const latency_;
};

}  // namespace kiwi::server
