#include "server/stats/slow_call_recorder.h"

#include <algorithm>
#include <limits>

#include "commands/core/redact.h"

namespace kiwi::server {

SlowCallRecorder::SlowCallRecorder(request::CommandRecorder* recorder, Slowlog* slowlog,
                                   LatencyMonitor* latency, Clock* clock)
    : recorder_(recorder), slowlog_(slowlog), latency_(latency), clock_(clock) {}

void SlowCallRecorder::SetThresholds(int64_t slowlog_us, int64_t latency_ms) {
  latency_->SetThresholdMs(latency_ms);
  slowlog_->SetThresholdUs(slowlog_us);
  int64_t ns = slowlog_us < 0 ? std::numeric_limits<int64_t>::max() : slowlog_us * 1000;
  if (latency_ms > 0) ns = std::min(ns, latency_ms * 1'000'000);
  recorder_->SetSlowThreshold(ns);
}

void SlowCallRecorder::Record(const commands::Command& command,
                              const request::SessionState& session, commands::Args args,
                              int64_t elapsed_ns) {
  const int64_t unix_s = clock_->WallMs() / 1000;
  if (latency_->Wants(elapsed_ns)) {
    latency_->Record(command.Is(commands::kFast) ? "fast-command" : "command", elapsed_ns, unix_s);
  }
  if (!slowlog_->Wants(elapsed_ns) || command.Is(commands::kSkipSlowlog)) return;
  const commands::ClientInfo client = session.Describe();
  slowlog_->Record(commands::RedactedArgs(command, args), elapsed_ns, unix_s, client.address,
                   client.name);
}

}  // namespace kiwi::server
