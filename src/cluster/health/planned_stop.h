// Decides whether a node may stop without costing the quorum.
//
// FindStopObstacle is the rule. `kiwi-ctl ok-to-stop` applies it to the leader's view, and
// PlannedStop to the view of a node that has received SIGTERM.
//
// Several nodes may get that signal at once, so they take turns. A node first enters the phase
// kClaiming, and then asks the others for their phases. Of two nodes that claim, at least one
// therefore sees the other's claim, withdraws its own, and retries after a random pause. A member
// that does not answer counts as stopped.
#pragma once

#include <atomic>
#include <cstdint>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "base/function_ref.h"
#include "base/mutex.h"
#include "base/runtime/runtime.h"
#include "cluster/health/health_check.h"
#include "cluster/membership/local_node.h"
#include "raft/core/types.h"

namespace kiwi::membership {

// One member, as FindStopObstacle sees it.
struct StopView {
  std::string name;  // For messages.
  bool votes = false;
  bool stops = false;
  std::optional<MemberHealth> health = {};  // Nullopt if the member is unreachable.
};

// Returns why the members with `stops` must keep running, or an empty string if a majority of the
// voters would commit writes without them.
std::string FindStopObstacle(const std::vector<StopView>& members);

// The values are sent to peers.
enum class StopPhase : uint8_t { kRunning = 0, kWaiting = 1, kClaiming = 2, kLeaving = 3 };

// Thread-safe, except for Await.
class PlannedStop {
 public:
  // `health` must outlive the object. Construct it before the first peer connects.
  PlannedStop(const LocalNode& local, HealthCheck* health);

  // Blocks while this node is needed for the quorum, but no longer than `limit`, or until
  // `interrupted` returns true. The node serves meanwhile, and must stop afterwards.
  void Await(runtime::Duration limit, FunctionRef<bool()> interrupted) KIWI_EXCLUDES(mu_);
  // Returns the other members that have recently ended their wait, and have not come back since.
  std::set<raft::NodeId> Leaving() const KIWI_EXCLUDES(mu_);

 private:
  struct Announcement {
    StopPhase phase = StopPhase::kRunning;
    int64_t at_ns = 0;  // Monotonic.
  };
  struct Survey {
    std::string obstacle;  // Empty if this node may stop.
    bool any_ready = false;
    bool all_stop = true;  // All voters and all running learners have been told to stop.
  };

  // Enters `phase` and tells the other members. Returns the phases of those that answer in time.
  std::map<raft::NodeId, StopPhase> Announce(StopPhase phase);
  // Calls Announce, and judges the answers.
  Survey TakeSurvey(StopPhase phase) KIWI_EXCLUDES(mu_);
  // Returns the members that have recently announced `phase` or a later one.
  std::set<raft::NodeId> Reached(StopPhase phase) const KIWI_EXCLUDES(mu_);
  // Announces kLeaving. A node that may never come back then waits to become a learner.
  void Leave();

  const LocalNode local_;
  HealthCheck* const health_;
  std::atomic<StopPhase> phase_{StopPhase::kRunning};
  mutable Mutex mu_;
  std::map<raft::NodeId, Announcement> announced_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::membership
