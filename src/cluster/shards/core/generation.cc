#include "cluster/shards/core/generation.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <utility>

#include "base/hash.h"
#include "cluster/shards/core/migration.h"

namespace kiwi::shards {
namespace {

Status CheckAnswers(const GenerationStart& start, std::span<const ShardState> answering,
                    std::span<const ShardId> lost) {
  if (start.directory.Find(start.id) == nullptr)
    return {StatusCode::kInvalidArgument, "the cluster has no " + ShardName(start.id)};
  for (const ShardInfo& shard : start.directory.shards) {
    const ShardId id = shard.id;
    if (id != start.id && (start.id == kFirstShard || id == kFirstShard) &&
        std::ranges::count(answering, id, &ShardState::id) == 0 &&
        std::ranges::count(lost, id) == 0)
      return {StatusCode::kInvalidArgument,
              ShardName(id) + " must answer with a leader, or be named as lost"};
  }
  return {};
}

// Ends an unfinished import after a recovery, unless it is kReady. A ready import may hold the only
// copy of its keys, because the source's log may contain a commit that no node has applied yet. So
// only the source can end such an import, which it does in response to kInquire.
void EndImport(const ShardState& state, Migration& import) {
  if (state.owned.Overlaps(import.slots)) {
    import.phase = Phase::kSucceeded;
  } else if (import.phase != Phase::kReady) {
    import.phase = Phase::kFailed;
    import.error = "the target was recovered";
  }
}

Directory Without(Directory directory, const SlotSet& slots) {
  if (slots.empty()) return directory;
  const SlotMap whole = std::exchange(directory.slots, {});
  for (const SlotMap::Run& run : whole.runs())
    directory.slots.Assign(SlotSet(run.range) - slots, run.owner, run.epoch);
  return directory;
}

// Returns the slots of exports that must be undone: the recovered log shows them as committed, but
// the target has since deleted the copied keys.
SlotSet OverruledSlots(const ShardState& state, const GenerationStart& start) {
  SlotSet slots;
  for (const Migration& migration : state.exports) {
    if (migration.phase == Phase::kCommitted && FindMigration(start.dropped, migration) != nullptr)
      slots = slots | migration.slots;
  }
  return slots;
}

}  // namespace

std::string PublicName(const raft::Membership& group, raft::NodeId node) {
  const std::string words = fmt::format("{}/{}/{}", group.cluster_id, group.shard, node);
  return fmt::format("{:016x}{:016x}{:08x}", Hash64(words, 1), Hash64(words, 2),
                     Hash64(words, 3) >> 32);
}

ShardInfo DescribeShard(const raft::Membership& group) {
  ShardInfo shard = {.id = group.shard,
                     .name = PublicName(group),
                     .generation = group.generation,
                     .membership_index = group.index};
  for (const raft::Member& member : group.members) {
    shard.nodes.push_back({.id = member.id,
                           .name = PublicName(group, member.id),
                           .address = identity::AddressOf(member),
                           .client_host = member.client_host,
                           .client_port = member.client_port,
                           .client_tls_port = member.client_tls_port,
                           .voter = std::ranges::binary_search(group.voters, member.id)});
  }
  return shard;
}

Directory NewestDirectory(std::span<const ShardState> states) {
  Directory newest;
  for (const ShardState& state : states) newest.Merge(state.directory);
  return newest;
}

Result<GenerationStart> PlanGeneration(const raft::Membership& group,
                                       std::span<const ShardState> answering,
                                       std::span<const ShardState> stored,
                                       std::span<const ShardId> lost) {
  std::vector<ShardState> states(answering.begin(), answering.end());
  states.insert(states.end(), stored.begin(), stored.end());
  GenerationStart start = {.id = group.shard, .directory = NewestDirectory(states)};
  Directory& directory = start.directory;
  KIWI_RETURN_IF_ERROR(CheckAnswers(start, answering, lost));
  for (const ShardState& state : states) {
    for (const Migration& import : state.imports) {
      if (import.source == start.id && import.phase == Phase::kFailed &&
          FindMigration(start.dropped, import) == nullptr) {
        start.dropped.push_back(import);
      }
    }
  }
  directory.Put(DescribeShard(group));
  if (start.id == kFirstShard) directory.version = NextNumber(directory.version, group.generation);
  return start;
}

// Merges `start` into `state` instead of replacing `state`, because the recovered log may hold a
// kCommit or kActivate step that was unknown when `start` was planned.
void BeginGeneration(ShardState& state, const GenerationStart& start) {
  state.id = start.id;
  const SlotSet overruled = OverruledSlots(state, start);
  // If a slot has the same epoch in both directories, start.directory wins, because it names the
  // owner that shard 1 knows.
  Directory own = std::exchange(state.directory, start.directory);
  state.directory.Merge(Without(std::move(own), overruled));
  state.owned = state.directory.slots.SlotsOf(state.id);
  for (Migration& migration : state.exports) {
    if (migration.ended()) continue;
    if (migration.phase == Phase::kCommitted && state.owned.Contains(migration.slots)) {
      migration.phase = Phase::kFrozen;
      migration.epoch = 0;
    }
    InferOutcome(state.directory.slots, migration);
  }
  for (Migration& migration : state.imports) {
    if (!migration.ended()) EndImport(state, migration);
  }
  state.garbage = SlotSet::All() - state.owned - state.Arriving();
  // Ask for new slot epochs (SettleSlots) only if another shard exists to confirm the recovery.
  // Otherwise a shard that was restored from data older than the other shards would claim their
  // slots, and no shard could object.
  state.unsettled =
      identity::GenerationNumber(state.generation()) > 1 && state.directory.shards.size() > 1;
}

}  // namespace kiwi::shards
