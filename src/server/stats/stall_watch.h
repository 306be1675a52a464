// Notices when writes wait for a slow disk or for slow members, and says so where people look first:
// the latency monitor and the log.
#pragma once

#include <cstdint>
#include <string>

#include "base/log_limiter.h"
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
  raft::Node* const node_;
  LatencyMonitor* const latency_;
  const std::string log_dir_;
  const bool has_peers_;
  int64_t slowest_ns_ = 0;  // write of the log since the last warning
  LogLimiter warnings_{60'000};
};

}  // namespace kiwi::server
