#include "shard/plan/planner.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <limits>
#include <map>
#include <string_view>
#include <utility>

#include "shard/plan/slot_balance.h"

namespace kiwi::shard {
namespace {

constexpr double kUnevenTolerance = 0.2;
constexpr int64_t kJoinMs = 60'000;  // minimum time for a spare to restart as a member

std::string NameOf(const ShardSurvey& shard, const NodeSurvey& node) {
  return fmt::format("node {} of shard {}", node.info->id, shard.info->id);
}

Action ActionOn(const ShardSurvey& shard, Action action) {
  action.shard = shard.info->id;
  for (const NodeInfo& node : shard.info->nodes) action.members.push_back(node.id);
  return action;
}

// Counts the voters that would fail together with a node.
struct Crowding {
  int zone = 0;  // A node without a zone may be in any zone.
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

// Makes one decision. Each duty returns its next action, if it has one.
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
  // Returns true if the shard's leader has reported since the cooldown after these attempts ended.
  bool Rested(const ShardSurvey& shard, Attempts ShardHistory::* attempts) const {
    const NodeSurvey* const leader = shard.Leader();
    return leader != nullptr && snapshot_.now_ms - leader->report_age_ms >=
                                    (history_.Of(shard.info->id).*attempts).RestEndMs(policy_);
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
  // Keeps the first obstacle, which is that of the most urgent duty.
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

// Learners do not count, because a spare that joins is silent at first.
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
    if (!Rested(*shard, &ShardHistory::replacements)) continue;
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

// Takes the next step while the old member and its replacement are both in the shard.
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
                fmt::format("node {} has replaced it", fresh.info->id));
  }
  if (Migrating(shard) || !Rested(shard, &ShardHistory::transfers)) return std::nullopt;
  return step(ActionKind::kTransferLeader, fresh, fresh, "transfer the leadership to",
              "it replaces the leader");
}

// Returns the free spare that would share the least with the other voters. The shard must have a leader.
std::optional<Planner::Candidate> Planner::BestSpare(const ShardSurvey& shard,
                                                     const NodeSurvey& old) const {
  std::optional<Candidate> best;
  for (const Spare& spare : snapshot_.directory.spares) {
    const auto state = snapshot_.spares.find(spare.address);
    if (spare.shard != kNoShard || state == snapshot_.spares.end()) continue;
    const Vitals& vitals = state->second.vitals;
    if (!ProblemOf(state->second).empty()) continue;
    if (RoomOnMachine(vitals) < shard.Leader()->report->vitals.data_bytes) continue;
    const Crowding crowding = CrowdingOf(vitals, shard, old);
    if (!best || crowding < best->crowding) best = {spare.address, crowding};
  }
  return best;
}

Action Reservation(const ShardSurvey& shard, const NodeSurvey& old, const Address& spare,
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
      if (Replacing(shard) || !Rested(shard, &ShardHistory::replacements)) continue;
      if (const std::optional<Candidate> spare = BestSpare(shard, node)) {
        const int64_t dead_ms = history_.Of(shard.info->id, node.info->id).dead_ms;
        return Reservation(shard, node, spare->address,
                           fmt::format("it has been dead for {} s", dead_ms / 1000));
      }
      Blocked(NameOf(shard, node) + " is dead, and no spare with enough room is ready");
    }
  }
  return std::nullopt;
}

// Copies a whole shard without urgency, so it waits for all other replacements.
Planner::Next Planner::SpreadReplicas() {
  const std::vector<Spare>& spares = snapshot_.directory.spares;
  const auto reserved = [](const Spare& spare) { return spare.shard != kNoShard; };
  if (spares.empty() || std::ranges::any_of(spares, reserved)) return std::nullopt;
  for (const ShardSurvey& shard : shards_) {
    const auto sound = [](const NodeSurvey& node) { return node.reports() && !node.health.ill(); };
    if (shard.info->draining || !std::ranges::all_of(shard.nodes, sound)) continue;
    if (!Rested(shard, &ShardHistory::replacements)) continue;
    // Replacing followers is enough, because the leader can share its host or zone only with a follower.
    for (const NodeSurvey& node : shard.nodes) {
      if (!node.info->voter || &node == shard.Leader()) continue;
      const Crowding now = CrowdingOf(node.report->vitals, shard, node);
      const std::optional<Candidate> spare = BestSpare(shard, node);
      if (!spare || spare->crowding >= now || spare->crowding.host > now.host) continue;
      return Reservation(shard, node, spare->address,
                         spare->crowding.zone < now.zone ? "it shares its zone with another voter"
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
    if (!Rested(shard, &ShardHistory::transfers)) continue;
    const NodeSurvey* best = nullptr;
    for (const NodeSurvey& node : shard.nodes) {
      if (CanLead(node) && (best == nullptr || node.health.score > best->health.score))
        best = &node;
    }
    if (best == nullptr) continue;
    return Transfer(shard, *best,
                    fmt::format("node {} scores {}: {}", leader->info->id, leader->health.score,
                                leader->health.reason));
  }
  return std::nullopt;
}

// All shards share one cooldown, so that the counts include the last transfer. Migrating shards are
// skipped, because a transfer would fail the migration.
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
  int best_gap = 1;  // A transfer across a gap of one would only reverse it.
  for (const ShardSurvey& shard : shards_) {
    if (!Rested(shard, &ShardHistory::transfers) || Migrating(shard)) continue;
    const std::string_view from = shard.Leader()->report->vitals.host;
    for (const NodeSurvey& node : shard.nodes) {
      if (!CanLead(node)) continue;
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

// The shard must have a leader.
ShardLoad Planner::LoadOf(const ShardSurvey& shard, SlotSet owned) const {
  const NodeSurvey& leader = *shard.Leader();
  const Vitals& vitals = leader.report->vitals;
  const ShardHistory& past = history_.Of(shard.info->id);
  const auto sizes = snapshot_.sizes.find(shard.info->id);
  const bool measured = sizes != snapshot_.sizes.end();
  // The directory learns of a migration after the shard does.
  const bool behind = owned.size() != vitals.slots || (measured && sizes->second.slots != owned);
  const bool rested = Rested(shard, &ShardHistory::migrations);
  // Other shards do not wait for one that is backing off, or is copying its data to a spare.
  const bool available = (rested || past.migrations.failures == 0) && !Replacing(shard);
  return {.id = shard.info->id,
          .slots = vitals.slots,
          .bytes = vitals.data_bytes,
          .largest_slot_bytes = vitals.largest_slot_bytes,
          .room_bytes = RoomInShard(shard),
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
  return Blocked(waits ? "the shards that could exchange slots migrate, rest or are ill"
                       : "the data stay uneven, because slots are too large or shards lack room");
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

// Returns the size of each slot.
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
                     .room_bytes = RoomInShard(shard),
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
                  fmt::format("no other shard has room for {} slots ({}) of the draining shard {}",
                              load.slots, DescribeBytes(load.bytes), load.id));
  }
  // An empty plan must not suggest balance if only a lack of room causes it. But a full shard must
  // not block the removal of another one.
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

}  // namespace kiwi::shard
