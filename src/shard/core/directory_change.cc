#include "shard/core/directory_change.h"

#include <algorithm>
#include <string>
#include <utility>
#include <variant>
#include <vector>

#include "shard/core/reconnect.h"

namespace kiwi::shard {
namespace {

constexpr size_t kSparesMax = 256;

Status Refusal(std::string why) { return {StatusCode::kInvalidArgument, std::move(why)}; }

Status DirectoryHasChanged() { return {StatusCode::kBusy, "the directory has changed meanwhile"}; }

Status NoShards() { return Refusal("this cluster has no shards"); }

Status NoSuchSpare(const Address& address) {
  return Refusal(address.ToString() + " is no spare: SHARD SPARE LIST shows their addresses");
}

void PutShard(Directory& directory, ShardInfo shard) {
  const auto at = std::ranges::lower_bound(directory.shards, shard.id, {}, &ShardInfo::id);
  if (at != directory.shards.end() && at->id == shard.id) {
    *at = std::move(shard);
  } else {
    directory.shards.insert(at, std::move(shard));
  }
}

void EraseShard(Directory& directory, ShardId id) {
  std::erase_if(directory.shards, [id](const ShardInfo& shard) { return shard.id == id; });
}

// Replaces the shard's directory, but keeps the epochs that the shard knows better.
void ReplaceCopy(ShardState& state, Directory directory) {
  const SlotMap known = std::exchange(state.directory, std::move(directory)).slots;
  state.MergeSlots(known);
}

// Returns an error unless this shard knows that shard `id` has no slots and is not about to get any.
Status CheckUnused(const ShardState& state, const SlotMap& slots, ShardId id) {
  if (const size_t count = slots.SlotsOf(id).size(); count > 0) {
    return Refusal(ShardName(id) + " still has " + std::to_string(count) +
                   " slots: move them away with SHARD DRAIN or CLUSTER MIGRATESLOTS");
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

Status ApplyChange(ShardState& state, const FoundDeployment& change, StoredKeys keys) {
  if (state.sharded()) return {};
  if (keys.in_other_databases)
    return Refusal("this cluster has keys outside of database 0, which shards do not serve");
  if (change.deployment == 0) return Refusal("a sharded cluster needs an id");
  state.id = kFirstShard;
  state.owned = SlotSet::All();
  state.directory.deployment = change.deployment;
  state.directory.version = 1;
  state.directory.last_id = kFirstShard;
  state.directory.shards = {change.founder};
  state.directory.shards.front().id = kFirstShard;
  state.directory.slots.Assign(state.owned, kFirstShard, 1);
  return {};
}

// A copy knows more than the first shard if it has newer epochs, or if the first shard was restored.
void LearnFromCopy(ShardState& state, const Directory& copy) {
  Directory& own = state.directory;
  const Directory before = own;
  state.MergeSlots(copy.slots);
  for (const ShardInfo& shard : copy.shards) {
    if (shard.id > before.last_id) PutShard(own, shard);
  }
  own.last_id = std::max(own.last_id, copy.last_id);
  // Only a higher version replaces a copy that differs.
  const bool differs =
      copy.shards != own.shards || copy.balancing != own.balancing || copy.spares != own.spares;
  if (own != before || copy.version > own.version || (copy.version == own.version && differs))
    own.version = std::max(own.version, copy.version) + 1;
}

Status LearnFrom(ShardState& state, const Directory& other) {
  if (other.deployment != state.directory.deployment)
    return Refusal("the cluster is a shard of another sharded cluster");
  if (state.HasForgotten(other.slots)) {
    const ShardInfo* const own = state.directory.Find(state.id);
    Detach(state, own != nullptr ? own->cluster_id : 0);
  } else if (state.id == kFirstShard) {
    LearnFromCopy(state, other);
  } else if (other.version > state.directory.version && other.last_id >= state.directory.last_id) {
    ReplaceCopy(state, other);
  } else {
    state.MergeSlots(other.slots);
  }
  return {};
}

Status ApplyChange(ShardState& state, const JoinDeployment& change, StoredKeys keys) {
  if (state.sharded()) return LearnFrom(state, change.directory);
  if (keys.in_first_database || keys.in_other_databases)
    return Refusal("the cluster has keys, and only an empty one can become a further shard");
  if (change.shard <= kFirstShard || change.directory.deployment == 0)
    return Refusal("the invitation is malformed");
  state.id = change.shard;
  state.directory = change.directory;
  return {};
}

Status ApplyChange(ShardState& state, const MergeDirectory& change, StoredKeys /*keys*/) {
  return state.sharded() ? LearnFrom(state, change.directory) : NoShards();
}

Status ApplyChange(ShardState& state, const ForgetShard& change, StoredKeys /*keys*/) {
  if (!state.sharded()) return NoShards();
  if (state.id == kFirstShard || change.directory.deployment != state.directory.deployment)
    return Refusal("the request is meant for another shard");
  if (state.directory.version > change.directory.version ||
      state.HasForgotten(change.directory.slots)) {
    return DirectoryHasChanged();
  }
  SlotMap slots = state.directory.slots;
  slots.Merge(change.directory.slots);
  KIWI_RETURN_IF_ERROR(CheckUnused(state, slots, change.shard));
  // A shard must not leave with epochs that the first shard has yet to learn.
  if (change.shard == state.id && slots != change.directory.slots) return DirectoryHasChanged();
  ReplaceCopy(state, change.directory);
  EraseShard(state.directory, change.shard);
  return {};
}

// --- changes that only the first shard accepts ---

Status EditDirectory(ShardState& state, const ReserveShardId& change) {
  if (change.shard != state.directory.last_id + 1) return DirectoryHasChanged();
  state.directory.last_id = change.shard;
  return {};
}

Status EditDirectory(ShardState& state, const ListShard& change) {
  Directory& directory = state.directory;
  ShardInfo shard = change.entry;
  if (shard.id == kNoShard || shard.id > directory.last_id || shard.nodes.empty())
    return Refusal("the entry of " + ShardName(shard.id) + " is malformed");
  for (const ShardInfo& listed : directory.shards) {
    if (listed.id == shard.id) {
      shard.draining = listed.draining;
    } else if (listed.cluster_id == shard.cluster_id) {
      return Refusal("the cluster has the same cluster id as " + ShardName(listed.id));
    }
  }
  PutShard(directory, std::move(shard));
  return {};
}

Status EditDirectory(ShardState& state, const UpdateShard& change) {
  if (state.directory.Find(change.entry.id) == nullptr) return {};
  return EditDirectory(state, ListShard{change.entry});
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

// Applies a change that only the first shard accepts, and raises the version if it has an effect.
template <typename Change>
Status ApplyChange(ShardState& state, const Change& change, StoredKeys /*keys*/) {
  if (!state.sharded()) return NoShards();
  if (state.id != kFirstShard) return Refusal("only shard 1 changes the directory");
  const Directory before = state.directory;
  KIWI_RETURN_IF_ERROR(EditDirectory(state, change));
  if (state.directory != before) ++state.directory.version;
  return {};
}

}  // namespace

Status ApplyDirectoryChange(ShardState& state, const DirectoryChange& change, StoredKeys keys) {
  return std::visit([&](const auto& one) { return ApplyChange(state, one, keys); }, change);
}

}  // namespace kiwi::shard
