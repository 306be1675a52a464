// Decides what the balancer does next. The planner is a pure function, and tries these duties in
// order:
//
// 1. Replace a voter that has been dead for Policy::dead_ms by a spare.
// 2. Take the leadership from a node that has been ill for Policy::ill_ms, if a peer is well.
// 3. Replace a voter by a spare if that spreads the shard over more zones or hosts.
// 4. Even out the leaders over the hosts.
// 5. Migrate slots once a shard drains or is 20 % off its share, until all are within 5 %.
//
// A replacement begins by reserving its spare in the directory. Each further step follows from the
// shard's members, so any later leader of the first shard can continue it.
//
// The planner does nothing while more than a third of the voters look ill, because the fault may be
// its own.
#pragma once

#include <cstddef>
#include <optional>
#include <string>
#include <vector>

#include "base/status.h"
#include "shard/core/slots.h"
#include "shard/plan/health.h"
#include "shard/plan/history.h"
#include "shard/plan/snapshot.h"

namespace kiwi::shard {

// Limit for concurrent migrations. No shard takes part in two of them.
inline constexpr size_t kMigrationsAtOnceMax = 8;

struct Decision {
  std::optional<Action> action;
  ShardId needs_sizes = kNoShard;  // Add this shard to Snapshot::sizes, and plan again.
  std::string obstacle;  // why a needed action cannot be taken now
  bool balanced = false;           // No migration runs, and none would improve the balance.
};

// `shards` is the survey of `snapshot`, and `history` has observed both.
Decision PlanNext(const Snapshot& snapshot, const std::vector<ShardSurvey>& shards,
                  const History& history, const Policy& policy);

// Returns all migrations that would empty the draining shards and even out the others, in the order in which
// they can run. Returns kBusy unless Snapshot::sizes covers each shard and each slot, and kNoSpace if a draining
// shard cannot be emptied, or if only a lack of room leaves the plan empty.
Result<std::vector<Action>> PlanSlots(const Snapshot& snapshot, const Policy& policy);

}  // namespace kiwi::shard
