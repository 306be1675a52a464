#include "cluster/shards/plan/planner.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <cmath>
#include <cstdint>
#include <functional>
#include <limits>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <tuple>
#include <utility>
#include <vector>

#include "base/address.h"
#include "base/check.h"
#include "cluster/shards/core/slots.h"
#include "cluster/shards/plan/health.h"
#include "cluster/shards/plan/snapshot.h"

namespace kiwi::shards {

// --- History ---

namespace {

constexpr int kDoublingsMax = 6;
// A report that arrives within this time after an action may still predate the action.
constexpr int64_t kReportTravelMs = 1000;

// Returns the report of the shard's leader if it was written after `since_ms`, or else null.
const Report* ReportSince(const std::vector<ShardSurvey>& shards, ShardId id, int64_t since_ms,
                          int64_t now_ms) {
  const auto shard = std::ranges::find(shards, id, [](const ShardSurvey& s) { return s.info->id; });
  const NodeSurvey* const leader = shard == shards.end() ? nullptr : shard->Leader();
  const bool newer =
      leader != nullptr && now_ms - leader->report_age_ms >= since_ms + kReportTravelMs;
  return newer ? leader->report : nullptr;
}

}  // namespace

void Attempts::Note(bool ok, int64_t now_ms) {
  last_ms = now_ms;
  failures = ok ? 0 : failures + 1;
}

int64_t Attempts::CooldownEndMs(const Policy& policy) const {
  return last_ms + (policy.rest_ms << std::min(failures, kDoublingsMax));
}

std::vector<History::Outcome> History::Observe(const Snapshot& snapshot,
                                               const std::vector<ShardSurvey>& shards) {
  const int64_t now_ms = snapshot.now_ms;
  // Cap the elapsed time, so that a stall of this process is not counted as time during which other
  // nodes were ill or dead.
  const int64_t elapsed_ms = std::min(now_ms - last_ms_.value_or(now_ms), kSilentMs);
  last_ms_ = now_ms;
  observed_ms_ += elapsed_ms;
  for (const ShardSurvey& shard : shards) ObserveShard(shard, now_ms, elapsed_ms);

  std::vector<Outcome> outcomes;
  std::erase_if(begun_, [&](const Begun& begun) {
    const Report* const source = ReportSince(shards, begun.action.shard, begun.at_ms, now_ms);
    // If the source was removed, its migration has succeeded, because only a shard without slots
    // can be removed.
    const bool removed = snapshot.directory.Find(begun.action.shard) == nullptr;
    if (!removed && (source == nullptr || source->migrating)) return false;
    outcomes.push_back({begun.action, removed || source->vitals.slots < begun.source_slots});
    return true;
  });
  for (const Outcome& outcome : outcomes) EndMigration(outcome.action, outcome.ok, now_ms);

  if (shards_.size() > shards.size()) {
    std::erase_if(shards_,
                  [&](const auto& s) { return snapshot.directory.Find(s.first) == nullptr; });
  }
  return outcomes;
}

void History::ObserveShard(const ShardSurvey& shard, int64_t now_ms, int64_t elapsed_ms) {
  ShardHistory& history = shards_[shard.info->id];
  const NodeSurvey* const leader = shard.Leader();
  if (leader != nullptr) {
    // Restart the migration cooldown while a migration is running. Also restart it after an
    // election, because a new leader may still be applying its log and so report wrong sizes. The
    // cooldown also lets an operator add several shards before slots begin to move.
    const bool elected = std::exchange(history.term, leader->report->term) != leader->report->term;
    if (elected || leader->report->migrating) history.migrations.last_ms = now_ms;
    history.slots = leader->report->vitals.slots;
  }

  std::erase_if(history.nodes, [&](const auto& node) { return shard.Find(node.first) == nullptr; });
  for (const NodeSurvey& node : shard.nodes) {
    NodeHistory& past = history.nodes[node.info->id];
    past.ill_ms = node.health.ill() ? past.ill_ms + elapsed_ms : 0;
    past.dead_ms = node.heard() ? 0 : past.dead_ms + (leader != nullptr ? elapsed_ms : 0);
  }
}

void History::Note(const Action& action, bool ok, int64_t now_ms) {
  ShardHistory& shard = shards_[action.shard];
  if (action.kind == ActionKind::kTransferLeader) {
    shard.transfers.Note(ok, now_ms);
    transferred_ms_ = now_ms;
  } else if (action.kind != ActionKind::kMigrate) {
    shard.replacements.Note(ok, now_ms);
  } else if (ok) {
    begun_.push_back({action, now_ms, shard.slots});
    shard.awaited = shards_[action.target].awaited = true;
    balancing_ = true;
  } else {
    EndMigration(action, false, now_ms);
  }
}

// Records a migration's result. After a failure, both the source and the target back off, because
// either may have caused it.
void History::EndMigration(const Action& action, bool ok, int64_t now_ms) {
  for (const ShardId id : {action.shard, action.target}) {
    shards_[id].migrations.Note(ok, now_ms);
    shards_[id].awaited = false;
  }
  if (!ok) shards_[action.shard].refused = action.slots;
}

const ShardHistory& History::Of(ShardId shard) const {
  static const ShardHistory kEmpty;
  const auto history = shards_.find(shard);
  return history == shards_.end() ? kEmpty : history->second;
}

NodeHistory History::Of(ShardId shard, uint64_t node) const {
  const auto& nodes = Of(shard).nodes;
  const auto history = nodes.find(node);
  return history == nodes.end() ? NodeHistory() : history->second;
}

namespace {

// --- Balancing slots ---

// Chooses the migrations that even out the data.
//
// A slot's weight is its size plus 1 KB, so shards with hardly any data get equal numbers of slots
// without a special rule. The goal for each shard is an equal share of the total weight. If a
// single slot outweighs that share, the goal for its shard is to keep only this slot, and the other
// shards share the rest.
//
// Unless the source is draining, a migration must leave the target clearly lighter than the source
// was before. Each migration thus lowers the sum of the squared shard weights, which guarantees
// that balancing terminates if the data does not change.

// A shard as the slot balancer sees it. `slots`, `bytes` and `largest_slot_bytes` cover the slots
// that it owns.
struct ShardLoad {
  ShardId id = kNoShard;
  uint64_t slots = 0;
  uint64_t bytes = 0;
  uint64_t largest_slot_bytes = 0;
  uint64_t room_bytes = 0;
  bool cache = false;  // The shard evicts keys, so migrations do not use up its free space.
  SlotSet owned;
  const SlotSizes* sizes = nullptr;  // The sizes of the slots in `owned`, or null if unknown.
  bool draining = false;
  bool busy = false;  // The shard is migrating or cooling down, but will be available again soon.
  bool gives = true;
  bool takes = true;
  int failures = 0;  // consecutive failed migrations
  SlotSet refused;   // Slots of the last failed migration; they move only if no others can.
};

struct SlotChoice {
  std::optional<Action> action;
  ShardId needs_sizes = kNoShard;  // The choice depends on the sizes of this shard's slots.
};

constexpr double kEvenTolerance = 0.05;
constexpr double kSlotWeight = 1024;
// The maximum number of slot ranges in one migration. Each range may add two runs to the slot map.
constexpr size_t kRangesMax = 16;
constexpr int kHalvingsMax = 14;
// The next three constants are fractions of a shard's equal share of the weight (Scale::share).
constexpr double kStep = kEvenTolerance / 2;  // A migration tries to move at least this much.
constexpr double kWorthwhile = 0.01;          // Smaller migrations are skipped.
// The target must end up at least this much lighter than the source was before the migration.
constexpr double kMargin = 0.02;

double WeightOf(uint64_t bytes, uint64_t slots = 1) {
  return static_cast<double>(bytes) + kSlotWeight * static_cast<double>(slots);
}

struct Weighed {
  const ShardLoad* shard = nullptr;
  double weight = 0;
  double excess = 0;  // weight above the shard's goal; negative if below
};

struct Scale {
  double share = 0;
  std::vector<Weighed> shards;
};

Scale Weigh(const std::vector<ShardLoad>& shards) {
  Scale scale;
  double total = 0;
  std::vector<double> largest;
  for (const ShardLoad& shard : shards) {
    scale.shards.push_back({&shard, WeightOf(shard.bytes, shard.slots)});
    total += scale.shards.back().weight;
    if (!shard.draining) largest.push_back(WeightOf(shard.largest_slot_bytes));
  }
  // A slot that outweighs the equal share gets a shard to itself. Exclude that slot and its shard
  // when computing the share of the other shards.
  std::ranges::sort(largest);
  const auto share = [&] {
    return total / static_cast<double>(std::max<size_t>(1, largest.size()));
  };
  for (; largest.size() > 1 && largest.back() > share(); largest.pop_back())
    total -= largest.back();
  scale.share = std::max(share(), kSlotWeight);
  for (Weighed& weighed : scale.shards) {
    const ShardLoad& shard = *weighed.shard;
    const double aim = std::max(scale.share, WeightOf(shard.largest_slot_bytes));
    weighed.excess = weighed.weight - (shard.draining ? 0 : aim);
  }
  return scale;
}

bool HasSlotAt(const SlotSet& slots, int slot) {
  return slot >= 0 && slot < kSlotCount && slots.Contains(static_cast<uint16_t>(slot));
}

bool Touches(const SlotRange& range, const SlotSet& slots) {
  return HasSlotAt(slots, range.first - 1) || HasSlotAt(slots, range.last + 1);
}

struct Limits {
  double wanted = 0;  // approximate weight to pick
  double weight_min = 0;
  double weight_max = 0;
  uint64_t bytes_max = 0;   // Size limit, which only a single-slot migration may exceed.
  uint64_t room_bytes = 0;  // Hard size limit: the free space on the target.
};

struct Picked {
  SlotSet slots;
  uint64_t bytes = 0;
  double weight = 0;
};

// Picks the slots to move from one source shard to one target shard.
class SlotPicker {
 public:
  SlotPicker(const SlotSizes& source, const SlotSet& target, const Limits& limits)
      : source_(source), target_(target), limits_(limits) {}

  // Picks slots from `candidates`, all of which the source must own. Returns nullopt if none fit
  // the limits.
  std::optional<Picked> Pick(const SlotSet& candidates) const {
    // To keep the slot map small, prefer ranges that are adjacent to the target's slots, and then
    // short ranges.
    std::vector<SlotRange> ranges = candidates.ranges();
    std::ranges::stable_sort(ranges, {}, [this](const SlotRange& range) {
      return std::pair(!Touches(range, target_), range.last - range.first);
    });
    Picked picked;
    for (const SlotRange& range : ranges) {
      if (!TakeFrom(range, &picked)) break;
    }
    if (!picked.slots.empty() && picked.weight >= limits_.weight_min) return picked;
    return PickOne(candidates);
  }

 private:
  const uint64_t* SizesOf(const SlotRange& range) const {
    size_t index = 0;
    for (const SlotRange& owned : source_.slots.ranges()) {
      if (range.first <= owned.last) return &source_.bytes[index + range.first - owned.first];
      index += owned.last - owned.first + 1U;
    }
    return nullptr;
  }

  // Adds slots to `picked`, starting at one end of the range and skipping those that are too large.
  // Returns false once `picked` is full.
  bool TakeFrom(const SlotRange& range, Picked* picked) const {
    const uint64_t* const sizes = SizesOf(range);
    const uint64_t bytes_max = std::min(limits_.bytes_max, limits_.room_bytes);
    const int step = HasSlotAt(target_, range.first - 1) ? 1 : -1;
    std::optional<SlotRange> run;
    const auto end_run = [&] {
      if (run) picked->slots = picked->slots | SlotSet(*std::exchange(run, std::nullopt));
      return picked->slots.ranges().size() < kRangesMax;
    };
    for (int at = step > 0 ? range.first : range.last; at >= range.first && at <= range.last;
         at += step) {
      const uint64_t bytes = sizes[at - range.first];
      const double weight = WeightOf(bytes);
      if (picked->weight + weight / 2 <= limits_.wanted &&
          picked->weight + weight <= limits_.weight_max && bytes <= bytes_max - picked->bytes) {
        const auto slot = static_cast<uint16_t>(at);
        run = run ? SlotRange{std::min(run->first, slot), std::max(run->last, slot)}
                  : SlotRange{slot, slot};
        picked->bytes += bytes;
        picked->weight += weight;
      } else if (!end_run() ||
                 picked->weight >= 0.9 * std::min(limits_.wanted, static_cast<double>(bytes_max))) {
        return false;
      }
    }
    return end_run();
  }

  // Returns the smallest single slot within the weight limits and the target's free space, even if
  // it exceeds Limits::wanted.
  std::optional<Picked> PickOne(const SlotSet& candidates) const {
    std::optional<Picked> best;
    for (const SlotRange& range : candidates.ranges()) {
      const uint64_t* const sizes = SizesOf(range);
      for (uint16_t slot = range.first; slot <= range.last; ++slot) {
        const uint64_t bytes = sizes[slot - range.first];
        const double weight = WeightOf(bytes);
        if (weight < limits_.weight_min || weight > limits_.weight_max) continue;
        if (bytes > limits_.room_bytes || (best && best->bytes <= bytes)) continue;
        best = Picked{SlotSet({slot, slot}), bytes, weight};
      }
    }
    return best;
  }

  const SlotSizes& source_;
  const SlotSet& target_;
  const Limits limits_;
};

// Returns the limits for a migration from `source` to `target`, or nullopt if nothing should move.
// The caller sets `patient` if some shard is busy now but may soon be a better partner. In that
// case a migration is planned only if both the source and the target need it.
std::optional<Limits> LimitsOf(const Weighed& source, const Weighed& target, double share,
                               bool patient, uint64_t bytes_max) {
  const double need = std::min(source.excess, -target.excess);
  const double step = kStep * share;
  // A target that evicts keys (a cache) cannot evict the ones that are still being imported. Limit
  // the migration to a quarter of the target's capacity (room_bytes), so that eviction still has
  // enough other keys to choose from.
  if (target.shard->cache) bytes_max = std::min(bytes_max, target.shard->room_bytes / 4);
  Limits limits{.bytes_max = bytes_max, .room_bytes = target.shard->room_bytes};
  if (source.shard->draining) {
    if (need <= 0 && patient) return std::nullopt;
    const bool all = need <= 0 || source.weight - need < step;
    limits.wanted = all ? source.weight : std::max(need, step);
    limits.weight_max = std::numeric_limits<double>::infinity();
  } else {
    const bool uneven = std::max(source.excess, -target.excess) > kEvenTolerance * share;
    if (need <= (patient ? step : 0) || !uneven) return std::nullopt;
    limits.wanted = std::max(need, step);
    limits.weight_min = std::min(kWorthwhile * share, static_cast<double>(bytes_max) / 2);
    limits.weight_max = source.weight - target.weight - kMargin * share;
  }
  // Halve the amount to move after each failure, so that retries narrow down a slot that cannot be
  // migrated.
  if (const int failures = source.shard->failures; failures > 0) {
    limits.wanted = std::ldexp(std::min(limits.wanted, WeightOf(bytes_max, source.shard->slots)),
                               -std::min(failures, kHalvingsMax));
    limits.wanted = std::max(limits.wanted, 2 * limits.weight_min);
  }
  return limits;
}

// Returns the shards that may take slots from `source`, the best one first.
std::vector<const Weighed*> TargetsFor(const Weighed& source, const Scale& scale) {
  using Rank = std::tuple<int, bool, double, const Weighed*>;
  std::vector<Rank> ranks;
  for (const Weighed& target : scale.shards) {
    const ShardLoad& shard = *target.shard;
    if (&target == &source || shard.draining || shard.busy || !shard.takes) continue;
    if (target.excess >= 0 && !source.shard->draining) continue;
    const bool neighbour =
        -target.excess > kEvenTolerance * scale.share &&
        std::ranges::any_of(source.shard->owned.ranges(),
                            [&](const SlotRange& range) { return Touches(range, shard.owned); });
    ranks.emplace_back(shard.failures, !neighbour, target.weight, &target);
  }
  std::ranges::sort(ranks);
  std::vector<const Weighed*> targets;
  targets.reserve(ranks.size());
  for (const Rank& rank : ranks) targets.push_back(std::get<const Weighed*>(rank));
  return targets;
}

std::string ReasonFor(const Weighed& source, const Weighed& target, double share) {
  if (source.shard->draining) return fmt::format("shard {} is draining", source.shard->id);
  if (target.shard->slots == 0) return fmt::format("shard {} has no slots", target.shard->id);
  const Weighed& worse = source.excess > -target.excess ? source : target;
  return fmt::format("shard {} is {:.0f} % {} its share", worse.shard->id,
                     100 * std::abs(worse.excess) / share, worse.excess > 0 ? "above" : "below");
}

Action MigrationOf(const Weighed& source, const Weighed& target, const Picked& picked,
                   double share) {
  return {
      .kind = ActionKind::kMigrate,
      .shard = source.shard->id,
      .target = target.shard->id,
      .slots = picked.slots,
      .bytes = picked.bytes,
      .description = fmt::format("migrate {} slots ({}) from shard {} to shard {}, because {}",
                                 picked.slots.size(), DescribeBytes(picked.bytes), source.shard->id,
                                 target.shard->id, ReasonFor(source, target, share))};
}

// Returns true if a draining shard still has slots, or if any other shard's weight is further than
// `tolerance` from its goal. `tolerance` is a fraction of the equal share.
bool IsUneven(const std::vector<ShardLoad>& shards, double tolerance) {
  const Scale scale = Weigh(shards);
  return std::ranges::any_of(scale.shards, [&](const Weighed& weighed) {
    return std::abs(weighed.excess) > (weighed.shard->draining ? 0 : tolerance * scale.share);
  });
}

// Chooses the next migration toward bringing all shards within kEvenTolerance. The migration moves
// at most `bytes_max` bytes, unless it consists of a single slot.
SlotChoice ChooseMigration(const std::vector<ShardLoad>& shards, uint64_t bytes_max) {
  const Scale scale = Weigh(shards);
  const bool patient = std::ranges::any_of(shards, &ShardLoad::busy);
  std::vector<const Weighed*> sources;
  for (const Weighed& source : scale.shards) {
    if (source.excess > 0 && source.shard->gives && !source.shard->busy) sources.push_back(&source);
  }
  std::ranges::stable_sort(sources, std::greater(), [](const Weighed* source) {
    return std::pair(source->shard->draining, source->excess);
  });

  for (const Weighed* source : sources) {
    const ShardLoad& giver = *source->shard;
    for (const Weighed* target : TargetsFor(*source, scale)) {
      const std::optional<Limits> limits =
          LimitsOf(*source, *target, scale.share, patient, bytes_max);
      if (!limits) continue;
      if (giver.sizes == nullptr) return {.needs_sizes = giver.id};
      const SlotPicker picker(*giver.sizes, target->shard->owned, *limits);
      std::optional<Picked> picked = picker.Pick(giver.owned - giver.refused);
      if (!picked && !giver.refused.empty()) picked = picker.Pick(giver.owned);
      if (!picked) continue;
      KIWI_DCHECK(!picked->slots.empty() && giver.owned.Contains(picked->slots),
                  "a migration must move slots that its source owns");
      return {.action = MigrationOf(*source, *target, *picked, scale.share)};
    }
  }
  return {};
}

// --- The planner ---

constexpr double kUnevenTolerance = 0.2;
// The minimum time that a spare is given to restart as a member.
constexpr int64_t kJoinMs = 60'000;

std::string NameOf(const ShardSurvey& shard, const NodeSurvey& node) {
  return fmt::format("node {} of shard {}", NodeLabel(node.info->id, node.info->address.host),
                     shard.info->id);
}

Action ActionOn(const ShardSurvey& shard, Action action) {
  action.shard = shard.info->id;
  for (const NodeInfo& node : shard.info->nodes) action.members.push_back(node.id);
  return action;
}

// Counts the other voters that share a node's zone or host, and so would fail together with it.
struct Crowding {
  int zone = 0;  // Includes nodes without a zone, which may be in any zone.
  int host = 0;

  auto operator<=>(const Crowding&) const = default;
};

Crowding CrowdingOf(const Vitals& vitals, const ShardSurvey& shard, const NodeSurvey& without) {
  Crowding crowding;
  for (const NodeSurvey& node : shard.nodes) {
    if (&node == &without || !node.info->voter || node.report == nullptr) continue;
    const Vitals& other = node.report->vitals;
    crowding.zone += vitals.zone.empty() || other.zone.empty() || vitals.zone == other.zone;
    crowding.host += vitals.host == other.host;
  }
  return crowding;
}

bool CanLead(const NodeSurvey& node) {
  return node.info->voter && node.health.well() && node.seen != nullptr && node.seen->caught_up;
}

// Makes one planning decision. Tries the duties listed in planner.h in order, and stops at the
// first duty that returns an action.
class Planner {
 public:
  Planner(const Snapshot& snapshot, const std::vector<ShardSurvey>& shards, const History& history,
          const Policy& policy)
      : snapshot_(snapshot), shards_(shards), history_(history), policy_(policy) {}

  Decision Decide() && {
    if (!TrustsReports()) return std::move(decision_);
    for (const auto duty :
         {&Planner::ContinueReplacements, &Planner::ReplaceDead, &Planner::RelieveIllLeader,
          &Planner::SpreadReplicas, &Planner::SpreadLeaders, &Planner::MigrateSlots}) {
      decision_.action = (this->*duty)();
      if (decision_.action) break;
    }
    return std::move(decision_);
  }

 private:
  using Next = std::optional<Action>;
  struct Candidate {
    Address address;
    Crowding crowding;
  };

  bool TrustsReports();
  Next ContinueReplacements();
  Next ContinueReplacement(const ShardSurvey& shard, const Spare& spare);
  Next SwapMembers(const ShardSurvey& shard, const NodeSurvey& old, const NodeSurvey& fresh);
  Next ReplaceDead();
  Next RelieveIllLeader();
  Next SpreadReplicas();
  Next SpreadLeaders();
  Next MigrateSlots();

  std::optional<Candidate> BestSpare(const ShardSurvey& shard, const NodeSurvey& old) const;
  ShardLoad LoadOf(const ShardSurvey& shard, SlotSet owned) const;
  // Returns true if the shard's cooldown for `attempts` has ended, and the shard's leader has sent
  // a report since then.
  bool CooledDown(const ShardSurvey& shard, Attempts ShardHistory::* attempts) const {
    const NodeSurvey* const leader = shard.Leader();
    return leader != nullptr && snapshot_.now_ms - leader->report_age_ms >=
                                    (history_.Of(shard.info->id).*attempts).CooldownEndMs(policy_);
  }
  bool Replacing(const ShardSurvey& shard) const {
    return std::ranges::count(snapshot_.directory.spares, shard.info->id, &Spare::shard) != 0;
  }
  bool Migrating(const ShardSurvey& shard) const {
    return history_.Of(shard.info->id).awaited ||
           (shard.Leader() != nullptr && shard.Leader()->report->migrating);
  }
  bool Dead(const ShardSurvey& shard, const NodeSurvey& node) const {
    return !node.heard() && history_.Of(shard.info->id, node.info->id).dead_ms >= policy_.dead_ms;
  }
  // Records why a duty cannot act. Keeps only the first reason, because the most urgent duty runs
  // first.
  std::nullopt_t Blocked(std::string obstacle) {
    if (decision_.obstacle.empty()) decision_.obstacle = std::move(obstacle);
    return std::nullopt;
  }

  const Snapshot& snapshot_;
  const std::vector<ShardSurvey>& shards_;
  const History& history_;
  const Policy& policy_;
  Decision decision_;
};

// Returns false if reports are missing or too many voters look ill. Ignores learners, because a new
// learner has not reported yet and would look ill.
bool Planner::TrustsReports() {
  size_t voters = 0;
  size_t ill = 0;
  size_t missing = 0;
  for (const ShardSurvey& shard : shards_) {
    for (const NodeSurvey& node : shard.nodes) {
      if (!node.info->voter) continue;
      ++voters;
      ill += node.health.ill();
      missing += !node.reports();
    }
  }
  if (missing > 0 && history_.observed_ms() < kSilentMs) {
    Blocked("some nodes have not reported to the first shard's new leader yet");
  } else if (3 * ill > voters) {
    Blocked(fmt::format("{} of {} voters look ill, which is more than a third", ill, voters));
  }
  return decision_.obstacle.empty();
}

// --- Replacing members ---

Planner::Next Planner::ContinueReplacements() {
  for (const Spare& spare : snapshot_.directory.spares) {
    if (spare.shard == kNoShard) continue;
    const auto shard =
        std::ranges::find(shards_, spare.shard, [](const ShardSurvey& s) { return s.info->id; });
    if (shard == shards_.end()) {
      return Action{.kind = ActionKind::kReleaseSpare,
                    .shard = spare.shard,
                    .spare = spare.address,
                    .description = fmt::format("release the spare {}, because shard {} was removed",
                                               spare.address.ToString(), spare.shard)};
    }
    if (!CooledDown(*shard, &ShardHistory::replacements)) continue;
    if (Next action = ContinueReplacement(*shard, spare))
      return ActionOn(*shard, *std::move(action));
  }
  return std::nullopt;
}

Planner::Next Planner::ContinueReplacement(const ShardSurvey& shard, const Spare& spare) {
  const std::string address = spare.address.ToString();
  const auto step = [&spare](ActionKind kind, std::string description) {
    return Action{.kind = kind, .spare = spare.address, .description = std::move(description)};
  };
  const NodeSurvey* const old = shard.Find(spare.replaces);
  const auto fresh = std::ranges::find(shard.nodes, spare.address,
                                       [](const NodeSurvey& node) { return node.info->address; });
  if (fresh != shard.nodes.end()) {
    if (old != nullptr && old != &*fresh) return SwapMembers(shard, *old, *fresh);
    return step(ActionKind::kForgetSpare, fmt::format("forget the spare {}, because it is now {}",
                                                      address, NameOf(shard, *fresh)));
  }
  const auto release = [&](std::string_view reason) {
    return step(ActionKind::kReleaseSpare,
                fmt::format("release the spare {}, because {}", address, reason));
  };
  if (old == nullptr) return release("the node that it was to replace is gone");
  const auto state = snapshot_.spares.find(spare.address);
  if (state == snapshot_.spares.end()) return std::nullopt;
  if (!state->second.refusal.empty()) return release(state->second.refusal);
  return step(ActionKind::kAddLearner, fmt::format("add the spare {} as a learner, to replace {}",
                                                   address, NameOf(shard, *old)));
}

// Returns the next step of a replacement, at the stage where both the old member and the new one
// are in the shard.
Planner::Next Planner::SwapMembers(const ShardSurvey& shard, const NodeSurvey& old,
                                   const NodeSurvey& fresh) {
  const auto step = [&shard](ActionKind kind, const NodeSurvey& node, const NodeSurvey& successor,
                             std::string_view verb, std::string_view reason) {
    return Action{
        .kind = kind,
        .node = node.info->id,
        .successor = successor.info->id,
        .description = fmt::format("{} {}, because {}", verb, NameOf(shard, node), reason)};
  };
  if (Dead(shard, fresh) && history_.Of(shard.info->id, fresh.info->id).dead_ms >= kJoinMs) {
    return step(ActionKind::kRemove, fresh, old, "remove", "this spare does not answer");
  }
  if (&fresh != shard.Leader() && (fresh.seen == nullptr || !fresh.seen->caught_up)) {
    return Blocked(NameOf(shard, fresh) + " has not caught up yet");
  }
  if (!fresh.info->voter) {
    return step(ActionKind::kPromote, fresh, fresh, "promote", "it has caught up");
  }
  if (&old != shard.Leader()) {
    return step(ActionKind::kRemove, old, fresh, "remove",
                fmt::format("node {} has replaced it",
                            NodeLabel(fresh.info->id, fresh.info->address.host)));
  }
  if (Migrating(shard) || !CooledDown(shard, &ShardHistory::transfers)) return std::nullopt;
  return step(ActionKind::kTransferLeader, fresh, fresh, "transfer the leadership to",
              "it replaces the leader");
}

// Returns the free spare that shares its zone and host with the fewest other voters. The shard must
// have a leader.
std::optional<Planner::Candidate> Planner::BestSpare(const ShardSurvey& shard,
                                                     const NodeSurvey& old) const {
  KIWI_DCHECK(shard.Leader() != nullptr, "the shard must have a leader");
  std::optional<Candidate> best;
  for (const Spare& spare : snapshot_.directory.spares) {
    const auto state = snapshot_.spares.find(spare.address);
    if (spare.shard != kNoShard || state == snapshot_.spares.end()) continue;
    const Vitals& vitals = state->second.vitals;
    if (!ProblemOf(state->second).empty()) continue;
    if (FreeBytesOnMachine(vitals) < shard.Leader()->report->vitals.data_bytes) continue;
    const Crowding crowding = CrowdingOf(vitals, shard, old);
    if (!best || crowding < best->crowding) best = {spare.address, crowding};
  }
  return best;
}

Action ReserveSpareAction(const ShardSurvey& shard, const NodeSurvey& old, const Address& spare,
                          std::string_view reason) {
  return ActionOn(shard,
                  {.kind = ActionKind::kReserveSpare,
                   .node = old.info->id,
                   .spare = spare,
                   .description = fmt::format("replace {} by the spare {}, because {}",
                                              NameOf(shard, old), spare.ToString(), reason)});
}

Planner::Next Planner::ReplaceDead() {
  for (const ShardSurvey& shard : shards_) {
    for (const NodeSurvey& node : shard.nodes) {
      if (!node.info->voter || !Dead(shard, node)) continue;
      if (Replacing(shard) || !CooledDown(shard, &ShardHistory::replacements)) continue;
      if (const std::optional<Candidate> spare = BestSpare(shard, node)) {
        const int64_t dead_ms = history_.Of(shard.info->id, node.info->id).dead_ms;
        return ReserveSpareAction(shard, node, spare->address,
                                  fmt::format("it has been dead for {} s", dead_ms / 1000));
      }
      Blocked(NameOf(shard, node) + " is dead, and no spare with enough free space is ready");
    }
  }
  return std::nullopt;
}

// Replaces a voter that shares its zone or host with another voter. This is costly and not urgent,
// so it waits until all other replacements have finished.
Planner::Next Planner::SpreadReplicas() {
  const std::vector<Spare>& spares = snapshot_.directory.spares;
  const auto reserved = [](const Spare& spare) { return spare.shard != kNoShard; };
  if (spares.empty() || std::ranges::any_of(spares, reserved)) return std::nullopt;
  for (const ShardSurvey& shard : shards_) {
    const auto sound = [](const NodeSurvey& node) { return node.reports() && !node.health.ill(); };
    if (shard.info->draining || !std::ranges::all_of(shard.nodes, sound)) continue;
    if (!CooledDown(shard, &ShardHistory::replacements)) continue;
    // Consider only followers. If the leader shares its host or zone, it does so with a follower,
    // and replacing that follower is enough.
    for (const NodeSurvey& node : shard.nodes) {
      if (!node.info->voter || &node == shard.Leader()) continue;
      const Crowding now = CrowdingOf(node.report->vitals, shard, node);
      const std::optional<Candidate> spare = BestSpare(shard, node);
      if (!spare || spare->crowding >= now || spare->crowding.host > now.host) continue;
      return ReserveSpareAction(shard, node, spare->address,
                                spare->crowding.zone < now.zone
                                    ? "it shares its zone with another voter"
                                    : "it shares its host with another voter");
    }
  }
  return std::nullopt;
}

// --- Moving leaders ---

Action Transfer(const ShardSurvey& shard, const NodeSurvey& to, std::string_view reason) {
  return ActionOn(shard, {.kind = ActionKind::kTransferLeader,
                          .node = to.info->id,
                          .description = fmt::format("transfer the leadership to {}, because {}",
                                                     NameOf(shard, to), reason)});
}

Planner::Next Planner::RelieveIllLeader() {
  for (const ShardSurvey& shard : shards_) {
    const NodeSurvey* const leader = shard.Leader();
    if (leader == nullptr || !leader->health.ill()) continue;
    if (history_.Of(shard.info->id, leader->info->id).ill_ms < policy_.ill_ms) continue;
    if (!CooledDown(shard, &ShardHistory::transfers)) continue;
    const NodeSurvey* best = nullptr;
    for (const NodeSurvey& node : shard.nodes) {
      if (CanLead(node) && (best == nullptr || node.health.score > best->health.score))
        best = &node;
    }
    if (best == nullptr) continue;
    return Transfer(shard, *best,
                    fmt::format("node {} scores {}: {}",
                                NodeLabel(leader->info->id, leader->info->address.host),
                                leader->health.score, leader->health.reason));
  }
  return std::nullopt;
}

// Spreads the leaders evenly across the hosts. All shards share one cooldown, so that the reports
// reflect the last leadership transfer. Migrating shards are skipped, because a transfer would make
// the migration fail.
Planner::Next Planner::SpreadLeaders() {
  std::map<std::string_view, int> leaders;
  for (const ShardSurvey& shard : shards_) {
    const NodeSurvey* const leader = shard.Leader();
    if (leader == nullptr) continue;
    if (snapshot_.now_ms - leader->report_age_ms < history_.transferred_ms() + policy_.rest_ms) {
      return std::nullopt;
    }
    ++leaders[leader->report->vitals.host];
  }
  Next best;
  // Require the two hosts' leader counts to differ by more than 1. With a gap of 1, a transfer
  // would only reverse the imbalance.
  int best_gap = 1;
  for (const ShardSurvey& shard : shards_) {
    if (!CooledDown(shard, &ShardHistory::transfers) || Migrating(shard)) continue;
    const std::string_view from = shard.Leader()->report->vitals.host;
    for (const NodeSurvey& node : shard.nodes) {
      if (!CanLead(node) || node.report->vitals.gave_way) continue;
      const std::string_view to = node.report->vitals.host;
      const int gap = leaders[from] - leaders[to];
      if (gap <= best_gap || Replacing(shard)) continue;
      best_gap = gap;
      best = Transfer(shard, node,
                      fmt::format("the host {} has {} leaders, and {} has {}", from, leaders[from],
                                  to, leaders[to]));
    }
  }
  return best;
}

// --- Migrating slots ---

// Builds the slot balancer's view of a shard, which must have a leader.
ShardLoad Planner::LoadOf(const ShardSurvey& shard, SlotSet owned) const {
  KIWI_DCHECK(shard.Leader() != nullptr, "the shard must have a leader");
  const NodeSurvey& leader = *shard.Leader();
  const Vitals& vitals = leader.report->vitals;
  const ShardHistory& past = history_.Of(shard.info->id);
  const auto sizes = snapshot_.sizes.find(shard.info->id);
  const bool measured = sizes != snapshot_.sizes.end();
  // `owned` comes from the directory, which learns of a migration later than the shard does. So
  // `owned` may disagree with the figures that the shard reports.
  const bool behind = owned.size() != vitals.slots || (measured && sizes->second.slots != owned);
  const bool rested = CooledDown(shard, &ShardHistory::migrations);
  // A shard can neither give nor take slots while it is backing off after a failure or replacing a
  // member.
  const bool available = (rested || past.migrations.failures == 0) && !Replacing(shard);
  return {.id = shard.info->id,
          .slots = vitals.slots,
          .bytes = vitals.data_bytes,
          .largest_slot_bytes = vitals.largest_slot_bytes,
          .room_bytes = FreeBytesInShard(shard),
          .cache = IsCache(shard),
          .owned = std::move(owned),
          .sizes = measured && !behind ? &sizes->second : nullptr,
          .draining = shard.info->draining,
          .busy = behind || Migrating(shard) || (available && !rested),
          .gives = available && leader.health.score > 0,
          .takes = available && !leader.health.ill(),
          .failures = past.migrations.failures,
          .refused = past.refused};
}

Planner::Next Planner::MigrateSlots() {
  std::map<ShardId, SlotSet> owned;
  for (const SlotMap::Run& run : snapshot_.directory.slots.runs()) {
    owned[run.owner].Append(run.range);
  }
  std::vector<ShardLoad> loads;
  loads.reserve(shards_.size());
  uint64_t slots = 0;
  size_t migrating = 0;
  for (const ShardSurvey& shard : shards_) {
    if (shard.Leader() == nullptr) {
      return Blocked(fmt::format("no leader of shard {} reports", shard.info->id));
    }
    loads.push_back(LoadOf(shard, std::move(owned[shard.info->id])));
    slots += loads.back().slots;
    migrating += Migrating(shard);
  }
  if (slots != kSlotCount) return Blocked("the reports do not show the last migration yet");
  if (migrating >= 2 * kMigrationsAtOnceMax) return Blocked("enough migrations are running");

  const bool uneven = IsUneven(loads, history_.balancing() ? kEvenTolerance : kUnevenTolerance);
  SlotChoice choice = uneven ? ChooseMigration(loads, policy_.migration_bytes) : SlotChoice();
  decision_.needs_sizes = choice.needs_sizes;
  if (choice.action || choice.needs_sizes != kNoShard) return std::move(choice.action);

  const bool waits = std::ranges::any_of(
      loads, [](const ShardLoad& load) { return load.busy || !load.gives || !load.takes; });
  decision_.balanced = migrating == 0 && !(uneven && waits);
  if (!uneven) return std::nullopt;
  return Blocked(
      waits ? "the shards that could exchange slots migrate, rest or are ill"
            : "the data stay uneven, because slots are too large or shards lack free space");
}

// --- Planning all migrations ---

void Measure(const SlotSet& owned, const std::vector<uint64_t>& slot_bytes, SlotSizes* sizes,
             ShardLoad* load) {
  *sizes = {.slots = owned};
  load->bytes = load->largest_slot_bytes = 0;
  owned.ForEach([&](uint16_t slot) {
    sizes->bytes.push_back(slot_bytes[slot]);
    load->bytes += slot_bytes[slot];
    load->largest_slot_bytes = std::max(load->largest_slot_bytes, slot_bytes[slot]);
  });
  load->slots = sizes->bytes.size();
  load->owned = owned;
  load->sizes = sizes;
}

// Joins the sizes from all shards into one vector, indexed by slot. Returns kBusy unless each slot
// appears once.
Result<std::vector<uint64_t>> JoinSizes(const Snapshot& snapshot) {
  std::vector<uint64_t> slot_bytes(kSlotCount);
  SlotSet covered;
  size_t listed = 0;
  for (const ShardInfo& shard : snapshot.directory.shards) {
    const auto sizes = snapshot.sizes.find(shard.id);
    if (sizes == snapshot.sizes.end()) {
      return Status(StatusCode::kBusy, fmt::format("the size of shard {} is unknown", shard.id));
    }
    size_t next = 0;
    sizes->second.slots.ForEach(
        [&](uint16_t slot) { slot_bytes[slot] = sizes->second.bytes[next++]; });
    covered = covered | sizes->second.slots;
    listed += next;
  }
  if (listed == kSlotCount && covered.size() == kSlotCount) return slot_bytes;
  return Status(StatusCode::kBusy, "some slots are changing their owner");
}

}  // namespace

Decision PlanNext(const Snapshot& snapshot, const std::vector<ShardSurvey>& shards,
                  const History& history, const Policy& policy) {
  return Planner(snapshot, shards, history, policy).Decide();
}

Result<std::vector<Action>> PlanSlots(const Snapshot& snapshot, const Policy& policy) {
  KIWI_ASSIGN_OR_RETURN(const std::vector<uint64_t> slot_bytes, JoinSizes(snapshot));
  std::map<ShardId, SlotSizes> sizes;
  std::vector<ShardLoad> loads;
  for (const ShardSurvey& shard : Survey(snapshot)) {
    const ShardId id = shard.info->id;
    loads.push_back({.id = id,
                     .room_bytes = FreeBytesInShard(shard),
                     .cache = IsCache(shard),
                     .draining = shard.info->draining});
    Measure(snapshot.sizes.at(id).slots, slot_bytes, &sizes[id], &loads.back());
  }

  std::vector<Action> actions;
  while (actions.size() < kSlotCount) {
    std::optional<Action> action = ChooseMigration(loads, policy.migration_bytes).action;
    if (!action) break;
    ShardLoad& source = *std::ranges::find(loads, action->shard, &ShardLoad::id);
    ShardLoad& target = *std::ranges::find(loads, action->target, &ShardLoad::id);
    Measure(source.owned - action->slots, slot_bytes, &sizes[source.id], &source);
    Measure(target.owned | action->slots, slot_bytes, &sizes[target.id], &target);
    if (!target.cache) target.room_bytes -= action->bytes;
    actions.push_back(*std::move(action));
  }
  for (const ShardLoad& load : loads) {
    if (!load.draining || load.slots == 0) continue;
    return Status(StatusCode::kNoSpace,
                  fmt::format("no other shard has space for {} slots ({}) of the draining shard {}",
                              load.slots, DescribeBytes(load.bytes), load.id));
  }
  // Callers take an empty plan to mean that the shards are balanced, so report an error if the plan
  // is empty only for lack of space. Skip this check while a shard is draining, so that a full
  // shard does not block the removal of another one.
  if (actions.empty() && std::ranges::none_of(loads, &ShardLoad::draining)) {
    for (ShardLoad& load : loads) load.room_bytes = std::numeric_limits<uint64_t>::max();
    if (const auto wanted = ChooseMigration(loads, policy.migration_bytes).action) {
      return Status(
          StatusCode::kNoSpace,
          fmt::format("shard {} is too full to take its share of the data", wanted->target));
    }
  }
  return actions;
}

}  // namespace kiwi::shards
