#include "cluster/shards/core/directory_change.h"

#include <algorithm>
#include <string>
#include <tuple>
#include <utility>
#include <variant>
#include <vector>

#include "base/check.h"

namespace kiwi::shards {
namespace {

constexpr size_t kSparesMax = 256;

Status Refusal(std::string why) { return {StatusCode::kInvalidArgument, std::move(why)}; }

Status DirectoryHasChanged() { return {StatusCode::kBusy, "the directory has changed meanwhile"}; }

Status NoShards() { return Refusal("this cluster has no shards"); }

Status NoSuchSpare(const Address& address) {
  return Refusal(address.ToString() + " is no spare: SHARD SPARE LIST shows their addresses");
}

void EraseShard(Directory& directory, ShardId id) {
  std::erase_if(directory.shards, [id](const ShardInfo& shard) { return shard.id == id; });
}

// Returns an error unless this shard knows that shard `id` has no slots and is not about to get
// any.
Status CheckUnused(const ShardState& state, const SlotMap& slots, ShardId id) {
  if (const size_t count = slots.SlotsOf(id).size(); count > 0) {
    return Refusal(ShardName(id) + " still has " + std::to_string(count) +
                   " slots: move them to other shards with SHARD DRAIN or CLUSTER MIGRATESLOTS");
  }
  const auto involves = [&](const Migration& migration) {
    if (migration.ended()) return false;
    if (id == state.id || migration.source == id) return true;
    return migration.target == id && migration.phase != Phase::kAborting;
  };
  if (std::ranges::any_of(state.exports, involves) || std::ranges::any_of(state.imports, involves))
    return {StatusCode::kBusy, ShardName(id) + " takes part in a migration"};
  return {};
}

Status ApplyChange(ShardState& state, const CreateDirectory& change) {
  if (state.sharded()) return {};
  if (change.initial_member.id != kFirstShard) return Refusal("only shard 1 creates the directory");
  state.id = kFirstShard;
  state.owned = SlotSet::All();
  state.directory = {.version = NextNumber(0, change.initial_member.generation),
                     .last_id = kFirstShard,
                     .shards = {change.initial_member}};
  state.directory.slots.Assign(state.owned, kFirstShard, 1);
  return {};
}

Status ApplyChange(ShardState& state, const UpdateShard& change) {
  const ShardInfo& entry = change.entry;
  const ShardInfo* const listed = state.directory.Find(entry.id);
  const auto age = [](const ShardInfo& s) {
    return std::tie(s.generation, s.membership_index, s.users_version);
  };
  if (listed != nullptr && !entry.nodes.empty() && age(entry) >= age(*listed))
    state.directory.Put(entry);
  return {};
}

Status ApplyChange(ShardState& state, const MergeDirectory& change) {
  if (!state.sharded()) return NoShards();
  if (state.HasForgotten(change.directory.slots) ||
      (state.id == kFirstShard && change.directory.version > state.directory.version)) {
    return {StatusCode::kBusy, "this shard needs recovery"};
  }
  Directory& own = state.directory;
  // Shard 1 raises its directory version if another shard has a different directory with the same
  // version, as can happen after an interrupted removal. Otherwise the other shard would never
  // replace its copy.
  const bool outdates = state.id == kFirstShard && change.directory.version == own.version &&
                        change.directory.shards != own.shards;
  // Do not adopt the new owner of slots that this shard is importing. A migration's target must
  // learn of the commit only through kActivate, because until the witness has logged the commit, a
  // recovery of the source may still undo the migration.
  SlotMap slots = own.slots;
  const SlotSet arriving = state.Arriving();
  for (const SlotMap::Run& run : change.directory.slots.runs()) {
    if (arriving.empty()) break;
    const SlotSet range(run.range);
    slots.Assign(run.owner == state.id ? range - arriving : range, run.owner, run.epoch);
  }
  own.Merge(change.directory);
  if (!arriving.empty()) own.slots = std::move(slots);
  if (outdates) ++own.version;
  return {};
}

Status ApplyChange(ShardState& state, const ForgetShard& change) {
  if (!state.sharded()) return NoShards();
  if (state.id == kFirstShard) return Refusal("the request is meant for another shard");
  if (state.directory.version > change.directory.version ||
      state.HasForgotten(change.directory.slots)) {
    return DirectoryHasChanged();
  }
  Directory merged = change.directory;
  merged.Merge(state.directory);
  KIWI_RETURN_IF_ERROR(CheckUnused(state, merged.slots, change.shard));
  // Refuse to remove this shard while it knows of slot epochs that shard 1 lacks, because the
  // removal would lose those epochs.
  if (change.shard == state.id && merged.slots != change.directory.slots)
    return DirectoryHasChanged();
  state.directory = std::move(merged);
  EraseShard(state.directory, change.shard);
  return {};
}

// Raises the epoch of the owned slots to at least the generation id. That id begins with a
// timestamp, so it also exceeds the epochs set by earlier recoveries, even ones unknown to this
// shard. If a clock was wrong, kEpochGap still puts the new epoch above those of all migrations.
Status ApplyChange(ShardState& state, const SettleSlots& /*change*/) {
  constexpr uint64_t kEpochGap = 1'000'000;
  if (!std::exchange(state.unsettled, false)) return {};
  SlotMap& slots = state.directory.slots;
  slots.Assign(state.owned, state.id,
               std::max(slots.HighestEpoch() + kEpochGap, state.generation()));
  return {};
}

// --- Changes that only the first shard accepts ---

Status EditDirectory(ShardState& state, const ReserveShardId& change) {
  if (change.shard != state.directory.last_id + 1) return DirectoryHasChanged();
  state.directory.last_id = change.shard;
  return {};
}

Status EditDirectory(ShardState& state, const ListShard& change) {
  Directory& directory = state.directory;
  const ShardInfo& shard = change.entry;
  if (shard.id == kNoShard || shard.nodes.empty())
    return Refusal("the entry of " + ShardName(shard.id) + " is malformed");
  // Raise last_id too: if shard 1 was restored from a backup, it has forgotten the shard ids that
  // it reserved after the backup.
  directory.last_id = std::max(directory.last_id, shard.id);
  if (directory.Find(shard.id) == nullptr) directory.Put(shard);
  return {};
}

Status EditDirectory(ShardState& state, const UnlistShard& change) {
  if (change.shard == kFirstShard)
    return Refusal("shard 1 keeps the directory, and cannot be removed");
  if (change.shard == kNoShard || change.shard > state.directory.last_id)
    return Refusal("there is no " + ShardName(change.shard));
  if (state.directory.Find(change.shard) == nullptr) return {};
  KIWI_RETURN_IF_ERROR(CheckUnused(state, state.directory.slots, change.shard));
  if (state.directory.version != change.expected_version) return DirectoryHasChanged();
  EraseShard(state.directory, change.shard);
  return {};
}

Status EditDirectory(ShardState& state, const DrainShard& change) {
  Directory& directory = state.directory;
  const auto shard = std::ranges::find(directory.shards, change.shard, &ShardInfo::id);
  if (shard == directory.shards.end()) return Refusal("there is no " + ShardName(change.shard));
  const auto stays = [&](const ShardInfo& other) {
    return other.id != shard->id && !other.draining;
  };
  if (change.draining && std::ranges::none_of(directory.shards, stays))
    return Refusal("no other shard could take the slots of " + ShardName(change.shard));
  shard->draining = change.draining;
  return {};
}

Status EditDirectory(ShardState& state, const SwitchBalancer& change) {
  state.directory.balancing = change.balancing;
  return {};
}

Status EditDirectory(ShardState& state, const ListSpare& change) {
  std::vector<Spare>& spares = state.directory.spares;
  if (std::ranges::find(spares, change.address, &Spare::address) != spares.end()) return {};
  if (spares.size() >= kSparesMax)
    return Refusal("there are " + std::to_string(kSparesMax) + " spares, which is the limit");
  spares.push_back({.address = change.address});
  return {};
}

Status EditDirectory(ShardState& state, const UpdateSpare& change) {
  std::vector<Spare>& spares = state.directory.spares;
  const auto listed = std::ranges::find(spares, change.spare.address, &Spare::address);
  if (listed == spares.end()) return NoSuchSpare(change.spare.address);
  *listed = change.spare;
  return {};
}

Status EditDirectory(ShardState& state, const UnlistSpare& change) {
  std::vector<Spare>& spares = state.directory.spares;
  const auto listed = std::ranges::find(spares, change.address, &Spare::address);
  if (listed == spares.end()) return NoSuchSpare(change.address);
  spares.erase(listed);
  return {};
}

template <typename Change>
Status ApplyChange(ShardState& state, const Change& change) {
  if (!state.sharded()) return NoShards();
  if (state.id != kFirstShard) return Refusal("only shard 1 changes the directory");
  return EditDirectory(state, change);
}

}  // namespace

Status ApplyDirectoryChange(ShardState& state, const DirectoryChange& change) {
  const bool keeps_directory = state.id == kFirstShard;
  const Directory before = state.directory;
  const SlotSet owned_before = state.owned;
  const Status status =
      std::visit([&](const auto& one) { return ApplyChange(state, one); }, change);
  KIWI_DCHECK(status.ok() || state.directory == before,
              "a refused change has altered the directory");
  KIWI_DCHECK(state.owned == owned_before || std::holds_alternative<CreateDirectory>(change),
              "a change of the directory has altered the slots that the shard owns");
  KIWI_RETURN_IF_ERROR(status);
  if (keeps_directory && state.directory != before) state.directory.version = before.version + 1;
  return {};
}

}  // namespace kiwi::shards
