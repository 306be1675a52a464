// The balancer's agent, which runs on every node and measures the node's vitals. On a shard's
// leader it also carries out the balancer's actions and reports slot sizes. On an uninitialized
// node it reports whether the node could be a spare.
//
// The balancer plans from reports, which may be stale, so the agent checks each action against the
// shard's actual members.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <utility>
#include <vector>

#include "base/mutex.h"
#include "base/runtime/service.h"
#include "base/status.h"
#include "cluster/membership/membership_admin.h"
#include "cluster/shards/core/report.h"
#include "cluster/shards/migration/migrator.h"
#include "cluster/shards/node/local_shard.h"
#include "cluster/shards/plan/snapshot.h"

namespace kiwi::shards {

// The methods by which the balancer reaches the agents.
inline constexpr rpc::Method<Action> kCarryOut{"balancer.action", 30s,
                                               rpc::kLeaderOnly | rpc::kNeedsCheckIn};
inline constexpr rpc::Method<rpc::Nothing, SlotSizes> kSlotSizes{"balancer.slot-sizes", 2s,
                                                                 rpc::kLeaderOnly};
inline constexpr rpc::Method<rpc::Nothing, SpareState> kSpareState{"balancer.spare-state", 2s,
                                                                   rpc::kAnyCaller};
// Tells a node its health score.
inline constexpr rpc::Method<int> kTellScore{"balancer.score", 2s};

// Converts the leader's view of a follower into the FollowerVitals for the leader's report.
FollowerVitals VitalsOfFollower(const membership::MemberReport& member);

// Measures this node's vitals and slot sizes. All work that may block happens in Refresh, so a busy
// keyspace or a hung disk never delays a report.
class VitalsMeter {
 public:
  // `measure_machine` fills in the host, the zone, the load, the memory and the disk. `membership`
  // must outlive the meter.
  VitalsMeter(const LocalShard& local, membership::MembershipAdmin* membership,
              std::function<Vitals()> measure_machine)
      : local_(local), membership_(*membership), measure_machine_(std::move(measure_machine)) {}

  // Takes a new measurement. Call about once a second, always on the same thread.
  void Refresh() KIWI_EXCLUDES(mu_);

  // Read and ReadSizes combine the last measurement with the shard's current state. They are
  // thread-safe, and never wait.
  Vitals Read() const KIWI_EXCLUDES(mu_);
  SlotSizes ReadSizes() const KIWI_EXCLUDES(mu_);

 private:
  uint64_t MeasureSyncUs();

  const LocalShard local_;
  membership::MembershipAdmin& membership_;
  const std::function<Vitals()> measure_machine_;
  // Log sync statistics, used only by Refresh and updated whenever it sees new syncs. In order: the
  // total sync count, the total sync duration, the time of the last update, and the mean duration
  // of the syncs that were new in that update.
  uint64_t syncs_ = 0;
  uint64_t syncs_ns_ = 0;
  int64_t synced_at_ns_ = 0;
  uint64_t sync_us_ = 0;

  mutable Mutex mu_;
  Vitals measured_ KIWI_GUARDED_BY(mu_);
  // Bytes by slot. Empty until the first Refresh in a sharded cluster.
  std::vector<uint64_t> slot_bytes_ KIWI_GUARDED_BY(mu_);
};

// Thread-safe.
class BalancerAgent {
 public:
  // The pointers must outlive the agent. The callbacks run on the agent's thread, and may block.
  struct Collaborators {
    membership::MembershipAdmin* membership = nullptr;
    Migrator* migration = nullptr;
    std::function<Vitals()> measure_machine;  // See VitalsMeter.
    std::function<identity::NodeView()> view;
  };

  // Registers the agent's methods with the bus.
  BalancerAgent(const LocalShard& local, Collaborators collaborators);

  Status Start();

  // vitals() and score() never wait.
  Vitals vitals() const { return meter_.Read(); }
  // Returns this node's health score. While shard 1 has no leader, the score omits the comparison
  // with other nodes.
  int score() const KIWI_EXCLUDES(mu_);

 private:
  SpareState DescribeSpare();
  void NoteScore(int score) KIWI_EXCLUDES(mu_);
  Status CarryOut(const Action& action);

  const LocalShard local_;
  const Collaborators parts_;
  VitalsMeter meter_;
  mutable Mutex mu_;
  // The health score that the balancer last sent to this node, and the monotonic time at which it
  // expires. The balancer resends the score every second as long as the score is below 100.
  int told_score_ KIWI_GUARDED_BY(mu_) = 100;
  int64_t told_until_ns_ KIWI_GUARDED_BY(mu_) = 0;
  runtime::Service thread_{"kiwi-vitals", local_.runtime(), runtime::Phase::kBeforeDrain};
};

}  // namespace kiwi::shards
