// Hands the leadership to another voter: on request, and whenever this node's disk is worse than those of its peers.
#pragma once

#include <cstdint>
#include <optional>

#include "base/clock.h"
#include "base/status.h"
#include "raft/node/node_options.h"
#include "raft/node/proposer.h"
#include "raft/node/raft_driver.h"
#include "raft/node/slow_disk_detector.h"

namespace kiwi::raft {

class Handover {
 public:
  // The collaborators must outlive every call.
  Handover(const NodeOptions& options, RaftDriver* driver, const Proposer* proposer, Clock* clock)
      : options_(options), driver_(driver), proposer_(proposer), clock_(clock) {}

  // Starts a transfer to `target`, or to the voter with the longest log if that is kNoNode. Any thread may call this.
  Status Transfer(NodeId target);
  // Transfers the leadership if this node has it, and waits until it is gone. Any thread that may block may call this.
  void StepDown(int64_t timeout_ms);
  // Checks this node's disk. Only the tick thread calls this. A disk that is short of space counts as a
  // slow one, because the others may be no better.
  void Tick(bool short_of_space);

 private:
  // Holds what Tick has seen in one term of leadership.
  struct Watch {
    Term term = 0;
    SlowDiskDetector detector;
    LogIndex last_index = 0;
    int64_t progress_ns = 0;  // At this time the log last grew, or nothing waited for it.
    std::optional<int64_t> attempt_ns;
    bool leaving_as_slow = false;
  };

  bool leads() const { return driver_->has_peers() && driver_->leader() == options_.core.id; }
  void CheckDisk(Core& core, int64_t now_ns, bool short_of_space);
  void ProbeIfStalled(Core& core, int64_t now_ns);

  const NodeOptions& options_;
  RaftDriver* const driver_;
  const Proposer* const proposer_;
  Clock* const clock_;
  Watch watch_;
  std::optional<int64_t> left_as_slow_ns_;
};

}  // namespace kiwi::raft
