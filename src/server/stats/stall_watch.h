// Notices when writes wait for a slow disk, for slow members or for a checkpoint, and says so where people
// look first: the latency monitor and the log.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "base/log.h"
#include "raft/node/node.h"
#include "server/stats/latency.h"

namespace kiwi::server {

// One thread at a time.
class StallWatch {
 public:
  // Both outlive it. has_peers: commits depend on other nodes, too.
  StallWatch(raft::Node* node, LatencyMonitor* latency, std::string log_dir, bool has_peers)
      : node_(node), latency_(latency), log_dir_(std::move(log_dir)), has_peers_(has_peers) {}

  // Several times a second.
  void Look(int64_t unix_s);

 private:
  void WatchDisk(int64_t write_ns);
  void WatchQueue();

  raft::Node* const node_;
  LatencyMonitor* const latency_;
  const std::string log_dir_;
  const bool has_peers_;
  int64_t slowest_ns_ = 0;  // write of the log since the last warning
  LogLimiter slow_warnings_{60'000};
  LogLimiter stall_warnings_{5'000};  // A merely slow write must not hide one that stalls.
  std::string_view queue_cause_;      // This is empty unless writes waited at the last look.
  int64_t queue_since_ns_ = 0;        // The writes have waited for this cause since then.
  LogLimiter queue_warnings_{5'000};
};

}  // namespace kiwi::server
