// Decides what the balancer does next. The planner is a pure function, and tries these duties in
// order:
//
// 1. If a voter has been dead for Policy::dead_ms, replace it with a spare.
// 2. If a leader has been ill for Policy::ill_ms and a peer is well, transfer the leadership.
// 3. Replace a voter with a spare if that spreads the shard over more zones or hosts.
// 4. Spread the leaders evenly across the hosts.
// 5. If a shard is draining or is 20% off its share of the data, migrate slots until all shards are
//    within 5%.
//
// A replacement begins by reserving its spare in the directory. Each further step is derived from
// the shard's current members, so any later leader of shard 1 can continue the replacement.
//
// The planner does nothing while more than a third of the voters look ill, because the fault may
// then lie with the planner's own node.
#pragma once

#include <cstddef>
#include <cstdint>
#include <limits>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "base/status.h"
#include "cluster/shards/core/slots.h"
#include "cluster/shards/plan/health.h"
#include "cluster/shards/plan/snapshot.h"

namespace kiwi::shards {

inline constexpr int64_t kLongAgoMs = std::numeric_limits<int64_t>::min() / 2;

struct Attempts {
  int64_t last_ms = kLongAgoMs;
  int failures = 0;  // Consecutive failures since the last success.

  void Note(bool ok, int64_t now_ms);
  // Returns the time at which the cooldown after the last attempt ends. Each consecutive failure
  // doubles the cooldown, up to a factor of 64.
  int64_t CooldownEndMs(const Policy& policy) const;
};

struct NodeHistory {
  int64_t ill_ms = 0;
  // How long the node has been dead. Grows only while its shard has a leader, and that leader does
  // not hear from the node.
  int64_t dead_ms = 0;
};

struct ShardHistory {
  std::map<uint64_t, NodeHistory> nodes;
  Attempts replacements;
  Attempts transfers;
  Attempts migrations;  // includes migrations that operators begin
  // True if the planner has started a migration from or to this shard, and has not yet seen it end.
  bool awaited = false;
  SlotSet refused;  // the slots of the last failed migration
  // The term and the slot count from the latest report by the shard's leader.
  uint64_t term = 0;
  uint64_t slots = 0;
};

// Remembers what one snapshot cannot show: how long nodes have been ill or dead, and how recent
// actions have ended. A new leader of the first shard begins with an empty history, which only
// delays its actions.
//
// A pure state machine; not thread-safe. Times are those of the snapshots.
class History {
 public:
  struct Outcome {
    Action action;
    bool ok = false;
  };

  // Records a snapshot and its survey. Call about once a second, and before each plan. Returns the
  // planned migrations that have ended since the last call.
  std::vector<Outcome> Observe(const Snapshot& snapshot, const std::vector<ShardSurvey>& shards);
  // Records that an action was tried. For a migration, `ok` means only that it has begun.
  void Note(const Action& action, bool ok, int64_t now_ms);
  // Notes that no further migration would improve the balance.
  void NoteBalanced() { balancing_ = false; }

  // Returns an empty history for an unknown shard.
  const ShardHistory& Of(ShardId shard) const;
  NodeHistory Of(ShardId shard, uint64_t node) const;
  // Returns the total time that the observed snapshots cover.
  int64_t observed_ms() const { return observed_ms_; }
  // Returns the time of the last leadership transfer in any shard.
  int64_t transferred_ms() const { return transferred_ms_; }
  // Returns true from the start of a planned migration until NoteBalanced.
  bool balancing() const { return balancing_; }

 private:
  struct Begun {
    Action action;
    int64_t at_ms = 0;
    uint64_t source_slots = 0;  // The source's slot count when the migration began.
  };

  void ObserveShard(const ShardSurvey& shard, int64_t now_ms, int64_t elapsed_ms);
  void EndMigration(const Action& action, bool ok, int64_t now_ms);

  std::map<ShardId, ShardHistory> shards_;
  std::vector<Begun> begun_;
  std::optional<int64_t> last_ms_;
  int64_t observed_ms_ = 0;
  int64_t transferred_ms_ = kLongAgoMs;
  bool balancing_ = false;
};

// The maximum number of concurrent migrations. A shard takes part in at most one at a time.
inline constexpr size_t kMigrationsAtOnceMax = 8;

struct Decision {
  std::optional<Action> action;
  // If set, the caller must add this shard's slot sizes to Snapshot::sizes and plan again.
  ShardId needs_sizes = kNoShard;
  std::string obstacle;   // why a needed action cannot be taken now
  bool balanced = false;  // No migration runs, and none would improve the balance.
};

// Chooses the balancer's next action. `shards` must be Survey(snapshot), and both must already have
// been passed to History::Observe on `history`.
Decision PlanNext(const Snapshot& snapshot, const std::vector<ShardSurvey>& shards,
                  const History& history, const Policy& policy);

// Returns all migrations needed to empty the draining shards and even out the others, in an order
// in which they can run. Returns kBusy unless Snapshot::sizes covers every shard and every slot.
// Returns kNoSpace if a draining shard cannot be emptied, or if lack of space is the only reason
// that no migration is planned.
Result<std::vector<Action>> PlanSlots(const Snapshot& snapshot, const Policy& policy);

}  // namespace kiwi::shards
