#include "shard/core/directory_change.h"

#include <algorithm>
#include <string>
#include <utility>
#include <vector>

namespace kiwi::shard {
namespace {

using ChangeKind = DirectoryChange::Kind;

constexpr size_t kSparesMax = 256;

Status Refusal(std::string why) { return {StatusCode::kInvalidArgument, std::move(why)}; }

Status DirectoryHasChanged() { return {StatusCode::kBusy, "the directory has changed meanwhile"}; }

std::string ShardName(ShardId id) { return "shard " + std::to_string(id); }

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

Status FoundDeployment(ShardState& state, const DirectoryChange& change, StoredKeys keys) {
  if (state.sharded()) return {};
  if (keys.in_other_databases)
    return Refusal("this cluster has keys outside of database 0, which shards do not serve");
  if (change.number == 0) return Refusal("a sharded cluster needs an id");
  state.id = kFirstShard;
  state.owned = SlotSet::All();
  state.directory.deployment = change.number;
  state.directory.version = 1;
  state.directory.last_id = kFirstShard;
  state.directory.shards = {change.members};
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

Status MergeDirectory(ShardState& state, const Directory& other) {
  if (other.deployment != state.directory.deployment)
    return Refusal("the cluster is a shard of another sharded cluster");
  if (state.id == kFirstShard) {
    LearnFromCopy(state, other);
  } else if (other.version > state.directory.version && other.last_id >= state.directory.last_id) {
    ReplaceCopy(state, other);
  } else {
    state.MergeSlots(other.slots);
  }
  return {};
}

Status JoinDeployment(ShardState& state, const DirectoryChange& change, StoredKeys keys) {
  if (state.sharded()) return MergeDirectory(state, change.directory);
  if (keys.in_first_database || keys.in_other_databases)
    return Refusal("the cluster has keys, and only an empty one can become a further shard");
  if (change.shard <= kFirstShard || change.directory.deployment == 0)
    return Refusal("the invitation is malformed");
  state.id = change.shard;
  state.directory = change.directory;
  return {};
}

Status ForgetShard(ShardState& state, const DirectoryChange& change) {
  if (state.id == kFirstShard || change.directory.deployment != state.directory.deployment)
    return Refusal("the request is meant for another shard");
  if (state.directory.version > change.directory.version) return DirectoryHasChanged();
  SlotMap slots = state.directory.slots;
  slots.Merge(change.directory.slots);
  KIWI_RETURN_IF_ERROR(CheckUnused(state, slots, change.shard));
  // A shard must not leave with epochs that the first shard has yet to learn.
  if (change.shard == state.id && slots != change.directory.slots) return DirectoryHasChanged();
  ReplaceCopy(state, change.directory);
  EraseShard(state.directory, change.shard);
  return {};
}

Status ListShard(Directory& directory, ShardInfo shard) {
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

Status UnlistShard(ShardState& state, const DirectoryChange& change) {
  if (change.shard == kFirstShard)
    return Refusal("shard 1 keeps the directory, and cannot be removed");
  if (change.shard == kNoShard || change.shard > state.directory.last_id)
    return Refusal("there is no " + ShardName(change.shard));
  if (state.directory.Find(change.shard) == nullptr) return {};
  KIWI_RETURN_IF_ERROR(CheckUnused(state, state.directory.slots, change.shard));
  if (state.directory.version != change.number) return DirectoryHasChanged();
  EraseShard(state.directory, change.shard);
  return {};
}

Status DrainShard(Directory& directory, const DirectoryChange& change) {
  const auto shard = std::ranges::find(directory.shards, change.shard, &ShardInfo::id);
  if (shard == directory.shards.end()) return Refusal("there is no " + ShardName(change.shard));
  const auto stays = [&](const ShardInfo& other) {
    return other.id != shard->id && !other.draining;
  };
  if (change.on && std::ranges::none_of(directory.shards, stays))
    return Refusal("no other shard could take the slots of " + ShardName(change.shard));
  shard->draining = change.on;
  return {};
}

Status ChangeSpares(std::vector<Spare>& spares, const DirectoryChange& change) {
  const Address& address = change.spare.address;
  const auto listed = std::ranges::find(spares, address, &Spare::address);
  if (change.kind == ChangeKind::kAddSpare) {
    if (listed != spares.end()) return {};
    if (spares.size() >= kSparesMax)
      return Refusal("there are " + std::to_string(kSparesMax) + " spares, which is the limit");
    spares.push_back({.address = address});
  } else if (listed == spares.end()) {
    return Refusal(address.ToString() + " is no spare: SHARD SPARE LIST shows their addresses");
  } else if (change.kind == ChangeKind::kRemoveSpare) {
    spares.erase(listed);
  } else {
    *listed = change.spare;
  }
  return {};
}

Status EditDirectory(ShardState& state, const DirectoryChange& change) {
  Directory& directory = state.directory;
  switch (change.kind) {
    case ChangeKind::kReserve:
      if (change.shard != directory.last_id + 1) return DirectoryHasChanged();
      directory.last_id = change.shard;
      return {};
    case ChangeKind::kList:
      return ListShard(directory, change.members);
    case ChangeKind::kUpdate:
      return directory.Find(change.members.id) ? ListShard(directory, change.members) : Status();
    case ChangeKind::kUnlist:
      return UnlistShard(state, change);
    case ChangeKind::kDrain:
      return DrainShard(directory, change);
    case ChangeKind::kBalance:
      directory.balancing = change.on;
      return {};
    case ChangeKind::kAddSpare:
    case ChangeKind::kUpdateSpare:
    case ChangeKind::kRemoveSpare:
      return ChangeSpares(directory.spares, change);
    default:
      return Refusal("this build does not know the change of the directory");
  }
}

}  // namespace

Status ApplyDirectoryChange(ShardState& state, const DirectoryChange& change, StoredKeys keys) {
  if (change.kind == ChangeKind::kFound) return FoundDeployment(state, change, keys);
  if (change.kind == ChangeKind::kJoin) return JoinDeployment(state, change, keys);
  if (!state.sharded()) return Refusal("this cluster has no shards");
  if (change.kind == ChangeKind::kMerge) return MergeDirectory(state, change.directory);
  if (change.kind == ChangeKind::kForget) return ForgetShard(state, change);
  if (state.id != kFirstShard) return Refusal("only shard 1 changes the directory");
  const Directory before = state.directory;
  KIWI_RETURN_IF_ERROR(EditDirectory(state, change));
  if (state.directory != before) ++state.directory.version;
  return {};
}

}  // namespace kiwi::shard
