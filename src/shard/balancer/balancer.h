// Runs the planner (shard/plan/planner.h) on the first shard's leader, and has the agents carry out
// its actions, one at a time. On all other nodes it only forwards operators' questions to that
// leader.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <functional>
#include <map>
#include <string>
#include <vector>

#include "base/mutex.h"
#include "base/status.h"
#include "commands/views/balancer_view.h"
#include "shard/core/state.h"
#include "shard/node/local_shard.h"
#include "shard/plan/planner.h"

namespace kiwi::shard {

// Thread-safe.
class Balancer final : public commands::BalancerView {
 public:
  // Called on the balancer's thread.
  struct Sources {
    std::function<std::vector<ReceivedReport>()> reports;
    std::function<Policy()> policy;
  };

  // Registers the balancer's method with the bus.
  Balancer(const LocalShard& local, Sources sources);

  Status Start();
  void Stop() { thread_.Stop(); }

  // Returns how many actions of each kind have ended while this node led the first shard. Never
  // waits.
  std::vector<commands::ActionCount> action_counts() const;
  Result<commands::BalancerAnswer> Ask(commands::BalancerQuestion question) override;

 private:
  // What the balancer has learned in this node's current term as leader.
  struct Tenure {
    uint64_t term = 0;
    uint64_t first_index = 0;  // The directory is current once this entry is applied.
    History history;
    std::map<Address, SpareState> spares;
    std::map<ShardId, SlotSizes> sizes;
    int64_t sizes_ms = 0;  // `sizes` were fetched after this time
    int64_t planned_ms = kLongAgoMs;
    int64_t polled_ms = kLongAgoMs;
    bool acting = false;
    std::string obstacle;  // as last logged
  };
  struct Counts {
    std::atomic<uint64_t> succeeded{0};
    std::atomic<uint64_t> failed{0};
  };

  // Balancer's thread only.
  void Tick();
  // Returns true if this node leads the first shard. Begins a new tenure in a new term.
  bool Leads();
  Snapshot TakeSnapshot() const;
  void Poll(const Snapshot& snapshot, const std::vector<ShardSurvey>& shards);
  void Balance(Snapshot* snapshot, const std::vector<ShardSurvey>& shards, const Policy& policy);
  Decision Decide(Snapshot* snapshot, const std::vector<ShardSurvey>& shards, const Policy& policy);
  Status FetchSizes(ShardId shard, Snapshot* snapshot);
  void Begin(const Action& action);
  void Finish(const Action& action, Status status);
  void Count(const Action& action, const Status& status);
  // Returns a callback that runs `task` on the balancer's thread, unless the tenure has ended.
  Bus::Reply InTenure(std::function<void(const Result<std::string>&)> task);

  Result<std::string> Answer(const std::string& bytes);
  std::vector<commands::NodeHealth> ListHealth() const;
  std::vector<commands::PlanStep> Plan();
  Result<std::vector<commands::PlanStep>> PlanMigrations();
  std::vector<commands::SpareStatus> ListSpares() const;

  const LocalShard local_;
  const Sources sources_;
  Tenure tenure_;  // Balancer's thread only.
  std::array<Counts, std::size(kActionNames)> counts_;
  ServiceThread thread_;
};

// Gives the status page the health scores of all nodes without making it wait for the first shard.
// Thread-safe. Causes no traffic unless it is read.
class HealthCache {
 public:
  explicit HealthCache(const LocalShard& local) : local_(local) {}

  // Returns the last answer of the first shard's leader, or an empty list if there is no recent
  // one. Also requests a new answer, at most once a second, for a later call to return.
  std::vector<commands::NodeHealth> Read() KIWI_EXCLUDES(mu_);

 private:
  void Ask() KIWI_EXCLUDES(mu_);

  const LocalShard local_;
  Mutex mu_;
  std::vector<commands::NodeHealth> nodes_ KIWI_GUARDED_BY(mu_);
  int64_t valid_until_ns_ KIWI_GUARDED_BY(mu_) = 0;  // monotonic, like the next field
  int64_t next_question_ns_ KIWI_GUARDED_BY(mu_) = 0;
};

}  // namespace kiwi::shard
