// Passes the slow calls that the batch runner reports to the slow log and the latency monitor.
#pragma once

#include <cstdint>

#include "base/clock.h"
#include "request/execute/command_recorder.h"
#include "server/stats/latency.h"
#include "server/stats/slowlog.h"

namespace kiwi::server {

// The class is thread-safe.
class SlowCallRecorder {
 public:
  // The collaborators must outlive every call.
  SlowCallRecorder(request::CommandRecorder* recorder, Slowlog* slowlog, LatencyMonitor* latency,
                   Clock* clock);

  // Sets both thresholds and gives the lower one to the batch runner. A negative `slowlog_us` turns the
  // slow log off, and a `latency_ms` of 0 turns the monitor off.
  void SetThresholds(int64_t slowlog_us, int64_t latency_ms);
  void Record(const commands::Command& command, const request::SessionState& session,
              commands::Args args, int64_t elapsed_ns);

 private:
  request::CommandRecorder* const recorder_;
  Slowlog* const slowlog_;
  LatencyMonitor* const latency_;
  Clock* const clock_;
};

}  // namespace kiwi::server
