// Passes the slow and large calls that the batch runner reports to the command logs and the latency monitor.
#pragma once

#include <cstdint>

#include "base/clock.h"
#include "request/command_recorder.h"
#include "server/stats/command_log.h"
#include "server/stats/latency.h"

namespace kiwi::server {

// The class is thread-safe.
class SlowCallRecorder {
 public:
  // The collaborators must outlive every call.
  SlowCallRecorder(request::CommandRecorder* recorder, CommandLogs* logs, LatencyMonitor* latency,
                   Clock* clock);

  // A negative threshold turns its log off, and a `latency_ms` of 0 turns the monitor off.
  struct Thresholds {
    int64_t slow_us = -1;
    int64_t request_bytes = -1;
    int64_t reply_bytes = -1;
    int64_t latency_ms = 0;
  };
  // Sets the thresholds, and tells the batch runner which calls to report.
  void SetThresholds(const Thresholds& thresholds);
  void Record(const commands::Command& command, const request::SessionState& session,
              commands::Args args, const request::CallSize& size);

 private:
  request::CommandRecorder* const recorder_;
  CommandLogs& logs_;
  LatencyMonitor* const latency_;
  Clock* const clock_;
};

}  // namespace kiwi::server
