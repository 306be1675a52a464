#include "server/stats/diagnostics.h"

#include "base/process.h"
#include "memory/usage.h"

namespace kiwi::server {

Diagnostics::Diagnostics(InfoCollector* info, request::Stats* stats, CommandLogs* command_logs,
                         LatencyMonitor* latency)
    : info_(info), stats_(stats), command_logs_(*command_logs), latency_(latency) {}

void Diagnostics::CollectInfo(uint32_t needs, commands::InfoStats* stats) {
  info_->Collect(needs, stats);
}

void Diagnostics::ResetStats() { info_->Reset(); }

std::string Diagnostics::AllocatorReport() { return memory::ReadAllocatorReport(); }

void Diagnostics::PurgeAllocator() { ReleaseFreeMemory(); }

std::vector<commands::CommandLogEntry> Diagnostics::CommandLogEntries(commands::CommandLogKind kind,
                                                                      size_t count_max) const {
  return command_logs_[kind].Newest(count_max);
}

size_t Diagnostics::CommandLogLength(commands::CommandLogKind kind) const {
  return command_logs_[kind].length();
}

void Diagnostics::ResetCommandLog(commands::CommandLogKind kind) { command_logs_[kind].Reset(); }

int64_t Diagnostics::LatencyThresholdMs() const { return latency_->threshold_ms(); }

std::vector<commands::LatencyEvent> Diagnostics::LatencyEvents() const {
  return latency_->Events();
}

size_t Diagnostics::LatencyReset(std::span<const std::string_view> events) {
  return latency_->Reset(events);
}

std::vector<commands::CommandHistogram> Diagnostics::LatencyHistograms() const {
  return stats_->Histograms();
}

std::vector<commands::SlotTraffic> Diagnostics::TrafficBySlot() const {
  return stats_->slots().Read();
}

}  // namespace kiwi::server
