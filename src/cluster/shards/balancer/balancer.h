// Runs the planner (cluster/shards/plan/planner.h) on the leader of shard 1, and has the agents
// carry out the planned actions, one at a time. On all other nodes the balancer only forwards
// operator queries to that leader.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <functional>
#include <map>
#include <string>
#include <vector>

#include "base/mutex.h"
#include "base/runtime/service.h"
#include "base/status.h"
#include "cluster/shards/core/slots.h"
#include "cluster/shards/core/state.h"
#include "cluster/shards/node/local_shard.h"
#include "cluster/shards/plan/planner.h"

namespace kiwi::shards {

struct NodeHealth {
  ShardId shard = kNoShard;
  uint64_t node = 0;
  Address address;  // The raft address.
  std::string host;
  std::string zone;
  int score = 0;  // From 0 to 100.
  std::string reason;

  static auto Fields(auto& h) {
    return std::tie(h.shard, h.node, h.address, h.host, h.zone, h.score, h.reason);
  }
};

struct PlanStep {
  std::string action;  // "wait" if `description` explains why the balancer cannot act.
  std::string description;
  // Only migrations have the following fields.
  ShardId source = kNoShard;
  ShardId target = kNoShard;
  SlotSet slots;
  uint64_t bytes = 0;

  static auto Fields(auto& s) {
    return std::tie(s.action, s.description, s.source, s.target, s.slots, s.bytes);
  }
};

struct SpareStatus {
  Spare spare;
  std::string host;
  std::string zone;
  std::string problem;  // Why a free spare is unusable; empty if there is no problem.

  static auto Fields(auto& s) { return std::tie(s.spare, s.host, s.zone, s.problem); }
};

struct ActionCount {
  std::string_view action;  // Points to static text.
  uint64_t succeeded = 0;
  uint64_t failed = 0;
};

// The numbers are part of the wire format.
enum class BalancerQuestion : uint8_t {
  kHealth,
  kPlan,        // The next action and any obstacle, even if the balancer is off or cooling down.
  kMigrations,  // All migrations needed to balance the data, in execution order.
  kSpares,
};

// The answer to a BalancerQuestion. Only the list that was asked for is filled in.
struct BalancerAnswer {
  std::vector<NodeHealth> nodes;
  std::vector<PlanStep> steps;
  std::vector<SpareStatus> spares;

  static auto Fields(auto& a) { return std::tie(a.nodes, a.steps, a.spares); }
};

// Thread-safe.
class Balancer {
 public:
  // The balancer's inputs. Both functions are called on the balancer's thread.
  struct Sources {
    std::function<std::vector<ReceivedReport>()> reports;
    std::function<Policy()> policy;
  };

  // Registers the balancer's method with the bus.
  Balancer(const LocalShard& local, Sources sources);

  Status Start();

  // Returns how many actions of each kind have ended while this node led the first shard. Never
  // waits.
  std::vector<ActionCount> action_counts() const;
  // Sends the question to the leader of shard 1, and waits for the answer. Returns kBusy if a later
  // call may succeed, and kInvalidArgument in a cluster without shards.
  Result<BalancerAnswer> Ask(BalancerQuestion question);

 private:
  // The balancer's state for one term in which this node leads shard 1. A new term discards it.
  struct Tenure {
    uint64_t term = 0;
    // The local directory is up to date once the log entry at this index has been applied.
    uint64_t first_index = 0;
    History history;
    std::map<Address, SpareState> spares;
    std::map<ShardId, SlotSizes> sizes;
    int64_t sizes_ms = 0;  // When `sizes` was last cleared; all its entries are newer.
    int64_t planned_ms = kLongAgoMs;
    int64_t polled_ms = kLongAgoMs;
    bool acting = false;
    std::string obstacle;  // The last obstacle that was logged.
  };
  struct Counts {
    std::atomic<uint64_t> succeeded{0};
    std::atomic<uint64_t> failed{0};
  };

  // Balancer's thread only.
  void Tick();
  // Returns true if this node leads shard 1. Resets tenure_ if the term has changed.
  bool Leads();
  Snapshot TakeSnapshot() const;
  void Poll(const Snapshot& snapshot, const std::vector<ShardSurvey>& shards);
  void Balance(Snapshot* snapshot, const std::vector<ShardSurvey>& shards, const Policy& policy);
  Decision Decide(Snapshot* snapshot, const std::vector<ShardSurvey>& shards, const Policy& policy);
  Status FetchSizes(ShardId shard, Snapshot* snapshot);
  void Begin(const Action& action);
  void Finish(const Action& action, Status status);
  void Count(const Action& action, const Status& status);
  // Returns a callback that runs `task` on the balancer's thread, unless this node's term as leader
  // has ended by then.
  template <typename Reply>
  rpc::Done<Reply> InTenure(rpc::Done<Reply> task);

  Result<BalancerAnswer> Answer(BalancerQuestion question);
  std::vector<NodeHealth> ListHealth() const;
  std::vector<PlanStep> Plan();
  Result<std::vector<PlanStep>> PlanMigrations();
  std::vector<SpareStatus> ListSpares() const;

  const LocalShard local_;
  const Sources sources_;
  Tenure tenure_;  // Balancer's thread only.
  std::array<Counts, std::size(kActionNames)> counts_;
  runtime::Service thread_{"kiwi-balancer", local_.runtime(), runtime::Phase::kBeforeDrain};
};

// Caches the health scores of all nodes, so that the status page need not wait for shard 1.
// Thread-safe. Sends requests only when Read is called.
class HealthCache {
 public:
  explicit HealthCache(const LocalShard& local) : local_(local) {}

  // Returns the last answer of the first shard's leader, or an empty list if there is no recent
  // one. Also requests a new answer, at most once a second, for a later call to return.
  std::vector<NodeHealth> Read() KIWI_EXCLUDES(mu_);

 private:
  void Ask() KIWI_EXCLUDES(mu_);

  const LocalShard local_;
  Mutex mu_;
  std::vector<NodeHealth> nodes_ KIWI_GUARDED_BY(mu_);
  int64_t valid_until_ns_ KIWI_GUARDED_BY(mu_) = 0;  // Monotonic time.
  int64_t next_question_ns_ KIWI_GUARDED_BY(mu_) = 0;
};

}  // namespace kiwi::shards
