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

  // Describes why this node cannot serve, or returns an empty string if it can. Waits up to half a
  // second for other nodes and for the applier, so this must not be called from a thread that
  // applies entries.
  std::string FindFault();
  // Describes why this node cannot accept writes, or returns an empty string. Uses only local
  // knowledge; on the leader, that includes stalled commits. Never blocks.
  std::string FindLocalFault() const KIWI_EXCLUDES(mu_);
  // Returns true if this node is ready for clients; /readyz shows the result. The node must know a
  // leader, must have caught up with it once, and must be either a voter or a learner that stays a
  // learner because of raft.replication-factor. Unlike FindFault, this ignores later lag, because
  // heavy load must not take all followers out of service. Waits for at most 50 ms, at most four
  // times per second.
  bool IsReady() KIWI_EXCLUDES(mu_);
  // Measures how long commits have stalled. Call a few times per second on the leader.
  void ObserveCommits(const raft::NodeStatus& status) KIWI_EXCLUDES(mu_);

  // Builds the reply to a follower's kHealthKind request. If this node cannot accept writes, the
  // reply says why. Never blocks.
  std::string Answer(std::string_view question) const;
  // Handles the leader's reply to a kHealthKind request. Never waits.
  void OnAnswer(raft::NodeId from, std::string_view answer);

 private:
  static constexpr int64_t kNever = std::numeric_limits<int64_t>::min();

  // Shared with the read probes, which may finish after the HealthCheck is destroyed.
  struct ProbeResults {
    Mutex mu;
    CondVar changed;
    // When the most recently answered read probe and write probe were sent, in monotonic time.
    int64_t read_ns KIWI_GUARDED_BY(mu) = kNever;
    int64_t write_ns KIWI_GUARDED_BY(mu) = kNever;
    // The leader that answered the write probe.
    raft::NodeId write_leader KIWI_GUARDED_BY(mu) = raft::kNoNode;
    std::string write_fault KIWI_GUARDED_BY(mu);
  };
  class ReadProbe;

  std::string FindStuckCommit() const KIWI_EXCLUDES(mu_);
  bool HasFinalRole() const;
  // Starts a linearizable read. On a follower, also asks the leader whether it accepts writes. Does
  // nothing and returns false if the last probes were sent too recently.
  bool SendProbes(int64_t now_ns, raft::NodeId leader);

  const LocalNode local_;
  const std::shared_ptr<ProbeResults> results_ = std::make_shared<ProbeResults>();
  std::atomic<int64_t> unready_ns_{kNever};  // Monotonic time at which IsReady last found a fault.
  mutable Mutex mu_;
  int64_t asked_ns_ KIWI_GUARDED_BY(mu_) = kNever;
  // stalled_commit_ is the commit index while there are uncommitted entries, and 0 otherwise.
  // stalled_since_ns_ is the time at which stalled_commit_ last changed.
  raft::LogIndex stalled_commit_ KIWI_GUARDED_BY(mu_) = 0;
  int64_t stalled_since_ns_ KIWI_GUARDED_BY(mu_) = 0;
};

}  // namespace kiwi::membership
