// Keeps this node's list of conditions (base/health/conditions.h), from which the probes, PING,
// INFO, the Sentinel flags, the metrics and `kiwi-ctl status` are derived (docs/decisions/090).
//
// A list of known causes is never complete, so the check also judges by the outcome:
//
// - Reads work if the node's own linearizable reads complete. It starts one twice a second.
// - Writes work while the log makes progress (raft/node/progress_watch.h). A follower also asks the
//   leader whether it accepts writes, over the stream that carries forwarded writes.
//
// The question goes to all members, and carries a summary of the sender's own conditions. The check
// never writes to the log.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <set>
#include <span>
#include <string>
#include <string_view>
#include <tuple>
#include <utility>

#include "base/health/conditions.h"
#include "base/metrics/report.h"
#include "base/mutex.h"
#include "base/runtime/service.h"
#include "cluster/membership/local_node.h"
#include "raft/core/types.h"

namespace kiwi::raft {
struct NodeStatus;
struct PeerLinkStats;
}  // namespace kiwi::raft

namespace kiwi::membership {

// A member's summary of its own conditions.
struct MemberHealth {
  bool ready = false;  // The member would be ready even beside one without a fault.
  bool fails_reads = false;
  std::string problem;  // The name of the condition that makes it unavailable or late, or empty.
  raft::LogIndex applied = 0;
  std::string conditions;  // The names of all that are worse than a warning, separated by spaces.

  static auto Fields(auto& h) {
    return std::tie(h.ready, h.fails_reads, h.problem, h.applied, h.conditions);
  }
};

bool ReportsCondition(const MemberHealth& member, std::string_view name);

// Tells from the latency of reads when a node has caught up. The first read that completes after a
// long replay does not show that, because more entries were committed meanwhile. So the node
// catches up in rounds, until one is short. A round that is no shorter than the previous one also
// ends it: the cluster is then saturated, and waiting longer would not help.
//
// Not thread-safe. Times are monotonic.
class CatchUpTracker {
 public:
  bool caught_up() const { return caught_up_; }
  void OnRead(int64_t asked_ms, int64_t now_ms);

 private:
  bool caught_up_ = false;
  int64_t round_end_ms_ = 0;
  std::optional<int64_t> round_ms_;
};

// A replay that ends within this time is only a pause for clients. After it, they get LOADING.
inline constexpr int64_t kLoadingPauseMs = 1000;

// Thread-safe, except for Start. The Raft node must stop before this object is destroyed.
class HealthCheck {
 public:
  // `check_others` adds the rows of the features outside this folder. It runs on any thread that
  // calls Current, so it must not block or lock the keyspace.
  HealthCheck(const LocalNode& local, std::function<void(health::ConditionList&)> check_others);

  // Runs the first check, and starts the thread that repeats it. The Raft node must be open.
  Status Start();
  // Raises the condition shutting-down, and tells the members, who then expect this node to go.
  void NoteShutdown() KIWI_EXCLUDES(check_mu_, mu_);
  // Sets the message of the condition stop-pending. An empty one ends the condition.
  void SetStopObstacle(std::string obstacle) KIWI_EXCLUDES(check_mu_);
  // While set, the node counts as loading. For a sole voter that is replaying a long log.
  void SetReplayingAlone(bool replaying);
  bool replaying_alone() const { return replaying_alone_; }

  // Checks all conditions now. Never waits for the disk, the keyspace or another node.
  health::Conditions Current() KIWI_EXCLUDES(check_mu_, mu_);
  // Returns true during the first moments after a start, while new clients should wait in the
  // listen backlog because the node is about to catch up.
  bool pauses_clients() const { return pauses_clients_; }
  // Returns true while reads fail for another reason than a long command, which ends by itself.
  bool stalled() const { return stalled_; }
  // Returns the first condition with health::kNodeFault as of the last check, or an empty string.
  std::string node_fault() const KIWI_EXCLUDES(mu_);
  // Returns nullopt if the member is unreachable.
  std::optional<MemberHealth> HealthOf(raft::NodeId id) const KIWI_EXCLUDES(mu_);

  void AddStats(metrics::Report& out) KIWI_EXCLUDES(check_mu_, mu_);

 private:
  struct Probes {
    uint64_t reads = 0;    // Completed read probes.
    int64_t read_ms = 0;   // When the last one completed.
    int64_t late_ms = 0;   // How long it took.
    bool refused = false;  // A read probe was refused, and none has completed since it began.
    uint64_t leader_accepts = 0;  // Answers in which the leader accepts writes.
    std::string leader_fault;     // The leader's last answer.
    CatchUpTracker catch_up;
  };
  struct Loading {
    int64_t since_ms = 0;
    int64_t since_unix_ms = 0;
    raft::LogIndex from = 0;
    uint64_t bytes = 0;  // Estimated.
    double share_done = 0;
  };

  int64_t NowMs() const;
  void Tick() KIWI_EXCLUDES(check_mu_, mu_);
  void ProbeRead(int64_t now_ms) KIWI_EXCLUDES(mu_);
  void OnReadProbed(int64_t asked_ms, bool completed) KIWI_EXCLUDES(mu_);
  void AskMembers(const MemberHealth& own) KIWI_EXCLUDES(mu_);

  // Forgets the health of unreachable members. Returns true if a member starts or stops, and none
  // has gone without notice.
  bool TrackMembers(const raft::NodeStatus& status, std::span<const raft::PeerLinkStats> links)
      KIWI_REQUIRES(check_mu_) KIWI_EXCLUDES(mu_);
  void CheckState(const raft::NodeStatus& status) KIWI_REQUIRES(check_mu_);
  void CheckCatchingUp(const raft::NodeStatus& status, const Probes& probes, int64_t now_ms)
      KIWI_REQUIRES(check_mu_) KIWI_EXCLUDES(mu_);
  // Updates loading_, and returns its description, or an empty string if nothing is left to load.
  std::string MeasureLoading(const raft::NodeStatus& status, bool caught_up, int64_t now_ms)
      KIWI_REQUIRES(check_mu_);
  void CheckStalls(const raft::NodeStatus& status, const Probes& probes, int64_t now_ms)
      KIWI_REQUIRES(check_mu_);
  void CheckMembers(const raft::NodeStatus& status, std::span<const raft::PeerLinkStats> links)
      KIWI_REQUIRES(check_mu_) KIWI_EXCLUDES(mu_);
  // Passes the result of a check on to the gate and to the methods that only read it.
  void Publish(const health::Conditions& conditions, raft::LogIndex applied)
      KIWI_REQUIRES(check_mu_) KIWI_EXCLUDES(mu_);
  void AddLoadingStats(const metrics::Rows& rows) KIWI_EXCLUDES(check_mu_);

  const LocalNode local_;
  const std::function<void(health::ConditionList&)> check_others_;
  std::atomic<bool> shutting_down_{false};
  std::atomic<bool> replaying_alone_{false};
  std::atomic<bool> pauses_clients_{true};
  std::atomic<bool> stalled_{false};

  // Held during a check, which takes the locks of many other components.
  Mutex check_mu_;
  health::ConditionList list_ KIWI_GUARDED_BY(check_mu_);
  std::optional<int64_t> started_ms_ KIWI_GUARDED_BY(check_mu_);
  std::string stop_obstacle_ KIWI_GUARDED_BY(check_mu_);
  bool ends_pause_ KIWI_GUARDED_BY(check_mu_) = false;
  std::optional<Loading> loading_ KIWI_GUARDED_BY(check_mu_);
  health::StallTimer reads_ KIWI_GUARDED_BY(check_mu_);
  health::StallTimer forwarding_ KIWI_GUARDED_BY(check_mu_);
  bool reads_stalled_ KIWI_GUARDED_BY(check_mu_) = false;

  // No other lock is taken while this one is held, so that the Raft threads may take it.
  mutable Mutex mu_;
  Probes probes_ KIWI_GUARDED_BY(mu_);
  std::map<raft::NodeId, MemberHealth> members_ KIWI_GUARDED_BY(mu_);  // Includes this node.
  // The members that have been ready, and have not announced a stop since.
  std::set<raft::NodeId> running_ KIWI_GUARDED_BY(mu_);
  std::string node_fault_ KIWI_GUARDED_BY(mu_);
  std::string write_fault_ KIWI_GUARDED_BY(mu_);  // The answer of a leader.

  // Only Tick uses these fields.
  int64_t next_probe_ms_ = 0;
  int64_t next_question_ms_ = 0;
  MemberHealth sent_;
  runtime::Service thread_{"kiwi-health", local_.runtime(), runtime::Phase::kAfterDrain};
};

}  // namespace kiwi::membership
