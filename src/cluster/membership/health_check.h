// Decides whether this node can serve reads and writes now. /health shows the result.
//
// - Reads work if a linearizable read that began within the last second has succeeded. On a
//   follower that takes a round trip to the leader. A leader needs its lease, or the answers of a
//   majority.
// - Writes work if this node's disk accepts them. A leader must also be committing entries. A
//   follower asks the leader, over the stream that carries its forwarded writes.
//
// The check sends messages only on demand, and never writes to the log.
#pragma once

#include <atomic>
#include <cstdint>
#include <limits>
#include <memory>
#include <string>
#include <string_view>

#include "base/mutex.h"
#include "cluster/membership/local_node.h"
#include "raft/core/types.h"

namespace kiwi::raft {
struct NodeStatus;
}

namespace kiwi::membership {

// Thread-safe.
class HealthCheck {
 public:
  explicit HealthCheck(const LocalNode& local) : local_(local) {}

  // Describes why this node cannot serve, or returns an empty string. Waits up to half a second for
  // other nodes and for the applier, so a thread that applies entries must not call it.
  std::string FindFault();
  // Describes why this node accepts no writes, as far as it knows without asking others, or returns
  // an empty string. On the leader this includes writes that do not commit. Never waits.
  std::string FindLocalFault() const KIWI_EXCLUDES(mu_);
  // Returns true if this node knows a leader, has caught up with it once, and is a voter, or a
  // learner that raft.replication-factor keeps from voting. /readyz shows the result. Unlike
  // FindFault, it ignores later lag, because load must not take all followers out of service. It
  // waits for at most 50 ms, and does so at most four times per second.
  bool IsReady() KIWI_EXCLUDES(mu_);
  // Measures how long commits have stalled. Call a few times per second on the leader.
  void ObserveCommits(const raft::NodeStatus& status) KIWI_EXCLUDES(mu_);

  // Returns the reply to a follower's kHealthKind request, with this node's write fault, if any.
  // Never waits.
  std::string Answer(std::string_view question) const;
  // Handles the leader's reply to a kHealthKind request. Never waits.
  void OnAnswer(raft::NodeId from, std::string_view answer);

 private:
  static constexpr int64_t kNever = std::numeric_limits<int64_t>::min();

  // Shared with read probes, which may finish after the check is destroyed.
  struct ProbeResults {
    Mutex mu;
    CondVar changed;
    // Monotonic send times of the latest answered probes.
    int64_t read_ns KIWI_GUARDED_BY(mu) = kNever;
    int64_t write_ns KIWI_GUARDED_BY(mu) = kNever;
    raft::NodeId write_leader KIWI_GUARDED_BY(mu) = raft::kNoNode;  // the node that answered
    std::string write_fault KIWI_GUARDED_BY(mu);
  };
  class ReadProbe;

  std::string FindStuckCommit() const KIWI_EXCLUDES(mu_);
  bool HasFinalRole() const;
  // Starts a linearizable read and, on a follower, asks the leader about writes. Does nothing and
  // returns false if the last probes were sent too recently.
  bool SendProbes(int64_t now_ns, raft::NodeId leader);

  const LocalNode local_;
  const std::shared_ptr<ProbeResults> results_ = std::make_shared<ProbeResults>();
  std::atomic<int64_t> unready_ns_{kNever};  // Monotonic time at which IsReady last found a fault.
  mutable Mutex mu_;
  int64_t asked_ns_ KIWI_GUARDED_BY(mu_) = kNever;
  // The commit index if there are uncommitted entries after it, and otherwise 0. The time is that
  // of the last change of this value.
  raft::LogIndex stalled_commit_ KIWI_GUARDED_BY(mu_) = 0;
  int64_t stalled_since_ns_ KIWI_GUARDED_BY(mu_) = 0;
};

}  // namespace kiwi::membership
