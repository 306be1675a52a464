#include "shard/core/reconnect.h"

#include <algorithm>
#include <string>
#include <utility>

#include "base/hash.h"
#include "shard/core/codec.h"
#include "shard/core/migration.h"

namespace kiwi::shard {
namespace {

constexpr char kReconnected[] = "the shards were reconnected";
constexpr size_t kFormerDeploymentsMax = 64;

const Directory& NewestDirectory(std::span<const ShardState> states) {
  return std::ranges::max_element(states, {},
                                  [](const ShardState& s) { return s.directory.version; })
      ->directory;
}

// Returns true if the source's state is from before it decided on the migration. A source that was reconnected
// since may lack the record too, but has a newer directory.
bool IsBehind(const ShardState& source, const ShardState& target, const Migration& import) {
  if (source.directory.version > target.directory.version) return false;
  if (const Migration* const record = FindMigration(source.exports, import); record != nullptr)
    return record->phase <= Phase::kFrozen;
  return std::ranges::none_of(source.exports,
                              [&](const Migration& other) { return other.number > import.number; });
}

// Adds the copy of a target that is ready. Unless the source has committed it or is behind, the source may have
// served the slots since, so any other copy counts as newer.
void AddReadyCopy(std::span<const ShardState> states, const ShardState& target,
                  const Migration& import, SlotMap* copies) {
  const auto add = [&](const SlotSet& slots, uint64_t epoch) {
    copies->Assign(slots & import.slots, target.id, epoch + 1);
  };
  add(import.slots, 0);
  const auto source = std::ranges::find(states, import.source, &ShardState::id);
  if (source == states.end()) return;
  if (const Migration* const record = FindMigration(source->exports, import); record != nullptr)
    add(import.slots, record->epoch);
  if (!IsBehind(*source, target, import)) return;
  for (const SlotMap* const known : {&source->directory.slots, &target.directory.slots}) {
    for (const SlotMap::Run& run : known->runs()) {
      if (run.owner == source->id || run.owner == target.id) add(SlotSet(run.range), run.epoch);
    }
  }
}

// Returns each slot's newest complete copy. The epochs are raised by one, so that 0 means no copy.
SlotMap FindCopies(std::span<const ShardState> states) {
  // The ready copies come first, because they win against a source with the same epoch.
  SlotMap copies;
  for (const ShardState& state : states) {
    for (const Migration& import : state.imports) {
      if (import.phase == Phase::kReady) AddReadyCopy(states, state, import, &copies);
    }
  }
  for (const ShardState& state : states) {
    for (const SlotMap::Run& run : state.directory.slots.runs()) {
      copies.Assign(SlotSet(run.range) & state.owned, state.id, run.epoch + 1);
    }
  }
  return copies;
}

SlotMap Renumbered(const SlotMap& map, ShardId from, ShardId to) {
  SlotMap renumbered;
  for (const SlotMap::Run& run : map.runs()) {
    renumbered.Assign(SlotSet(run.range), run.owner == from ? to : run.owner, run.epoch);
  }
  return renumbered;
}

void EndMigrations(std::vector<Migration>& migrations, const SlotMap& slots) {
  for (Migration& migration : migrations) {
    if (migration.ended()) continue;
    const bool arrived = slots.SlotsOf(migration.target).Contains(migration.slots);
    migration.phase = arrived ? Phase::kSucceeded : Phase::kFailed;
    if (!arrived) migration.error = kReconnected;
  }
}

}  // namespace

void Detach(ShardState& state, uint64_t cluster_id) {
  if (!state.sharded() || state.detached()) return;
  ShardState detached{.id = state.id, .detached_from = Encode(state)};
  Directory& directory = detached.directory;
  directory.deployment = Hash64(std::to_string(state.directory.deployment), cluster_id) | 1;
  directory.last_id = state.directory.last_id;
  directory.balancing = false;
  directory.shards.push_back({.id = state.id, .cluster_id = cluster_id});
  if (const ShardInfo* const own = state.directory.Find(state.id); own != nullptr) {
    directory.shards.back().name = own->name;
  }
  state = std::move(detached);
}

ShardState Undetached(const ShardState& state) {
  return state.detached() ? Decode<ShardState>(state.detached_from).value_or(state) : state;
}

void Isolate(ShardState& state, uint64_t deployment) {
  // A detached shard supersedes nobody, because it may be a backup of a cluster that still runs.
  if (!state.isolated && !state.detached()) {
    std::vector<uint64_t>& former = state.former_deployments;
    if (former.size() >= kFormerDeploymentsMax) former.erase(former.begin());
    former.push_back(state.directory.deployment);
  }
  state.isolated = true;
  state.directory.origin = state.directory.Origin();
  state.directory.deployment = deployment;
  for (Migration& migration : state.exports) {
    if (migration.phase > Phase::kFrozen) continue;
    migration.phase = Phase::kFailed;
    migration.error = kReconnected;
  }
}

// While this shard is only isolated, the others may still have its former id. Once it is reconnected, all shards that
// take part have been isolated, so only one that was left out can have that id.
bool Supersedes(const ShardState& state, uint64_t deployment) {
  return !state.isolated && std::ranges::count(state.former_deployments, deployment) > 0;
}

SlotSurvey SurveySlots(std::span<const ShardState> states) {
  SlotSurvey survey;
  for (const ShardState& state : states) survey.announced.Merge(state.directory.slots);
  const SlotMap copies = FindCopies(states);
  const uint64_t new_epoch = survey.announced.HighestEpoch() + 1;
  for (int first = 0, last = 0; first < kSlotCount; first = last + 1) {
    const SlotMap::Run& announced = survey.announced.At(static_cast<uint16_t>(first));
    const SlotMap::Run& copy = copies.At(static_cast<uint16_t>(first));
    last = std::min(announced.range.last, copy.range.last);
    const SlotSet slots({static_cast<uint16_t>(first), static_cast<uint16_t>(last)});
    if (copy.owner == kNoShard) {
      const bool present = std::ranges::count(states, announced.owner, &ShardState::id) > 0;
      survey.slots.Assign(slots, present ? announced.owner : states.front().id, new_epoch);
      survey.lost = survey.lost | slots;
    } else if (copy.epoch > announced.epoch) {
      const bool stays = copy.owner == announced.owner;
      survey.slots.Assign(slots, copy.owner, stays ? announced.epoch : new_epoch);
    } else {
      survey.slots.Assign(slots, copy.owner, new_epoch);
      survey.outdated = survey.outdated | slots;
    }
  }
  return survey;
}

std::vector<ShardId> MissingShards(std::span<const ShardState> states) {
  std::vector<ShardId> missing;
  for (const ShardInfo& shard : NewestDirectory(states).shards) {
    if (std::ranges::count(states, shard.id, &ShardState::id) == 0) missing.push_back(shard.id);
  }
  return missing;
}

std::vector<Reconnection> PlanReconnection(std::span<const ShardDump> dumps, uint64_t deployment) {
  std::vector<ShardState> states;
  for (const ShardDump& dump : dumps) states.push_back(Undetached(dump.state));
  const SlotSurvey survey = SurveySlots(states);
  const Directory& newest = NewestDirectory(states);
  Directory directory = newest;
  directory.origin = newest.Origin();
  directory.deployment = deployment;
  ++directory.version;
  directory.last_id = std::max(newest.last_id, states.back().id);
  directory.slots = Renumbered(survey.slots, states.front().id, kFirstShard);
  directory.shards.clear();
  // The spares in a backup belong to the cluster from which it was taken.
  if (std::ranges::all_of(dumps, [](const ShardDump& dump) { return dump.state.detached(); })) {
    directory.spares.clear();
  }
  for (const ShardDump& dump : dumps) {
    const ShardInfo* const known = newest.Find(dump.state.id);
    ShardInfo shard = dump.self;
    shard.id = directory.shards.empty() ? kFirstShard : dump.state.id;
    shard.draining = known != nullptr && known->draining;
    directory.shards.push_back(std::move(shard));
  }
  std::vector<Reconnection> plans;
  for (const ShardDump& dump : dumps) {
    const ShardId id = directory.shards[plans.size()].id;
    plans.push_back({.isolated_as = dump.state.directory.deployment,
                     .id = id,
                     .directory = directory,
                     .emptied = survey.lost & directory.slots.SlotsOf(id)});
  }
  return plans;
}

Status Reconnect(ShardState& state, const Reconnection& plan) {
  if (!state.sharded() || state.directory.deployment != plan.isolated_as ||
      plan.directory.Find(plan.id) == nullptr || plan.id == kNoShard) {
    return {StatusCode::kInvalidArgument, "the plan was made for another state of this shard"};
  }
  if (plan.id != state.id) {
    state.exports.clear();
    state.imports.clear();
  }
  state.id = plan.id;
  state.directory = plan.directory;
  state.owned = plan.directory.slots.SlotsOf(plan.id);
  state.garbage = SlotSet::All() - state.owned;
  state.detached_from.clear();
  state.isolated = false;
  EndMigrations(state.exports, plan.directory.slots);
  EndMigrations(state.imports, plan.directory.slots);
  return {};
}

}  // namespace kiwi::shard
