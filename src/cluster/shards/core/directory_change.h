// Pure functions that apply logged changes to the directory, or to a shard's copy of it.
//
// Adding a shard takes two log entries. Shard 1 reserves a shard id (ReserveShardId), bootstraps
// the new shard on uninitialized nodes under that id, and then lists it in the directory
// (ListShard). An unlisted shard neither serves nor gets slots, so the steps may be interrupted
// anywhere, and repeated.
//
// Removing a shard takes two entries too. First the departing shard drops itself from its own copy
// of the directory (ForgetShard), which it does only while it has no slots and no migrations. From
// then on it refuses imports. Shard 1 then unlists it, unless the directory has changed meanwhile,
// because a newer directory would make the departing shard accept imports again. If the departing
// shard is dead, all other shards log ForgetShard instead, so that none of them begins a migration
// to it.
#pragma once

#include <cstdint>
#include <tuple>
#include <variant>

#include "base/status.h"
#include "cluster/shards/core/slots.h"
#include "cluster/shards/core/state.h"

namespace kiwi::shards {

// Creates the directory, with this cluster as the first shard and the owner of all slots.
struct CreateDirectory {
  ShardInfo initial_member;

  static auto Fields(auto& c) { return std::tie(c.initial_member); }
};

// --- Changes that any shard accepts ---

// Updates a listed shard's directory entry after a check-in, unless the stored entry is newer.
struct UpdateShard {
  ShardInfo entry;

  static auto Fields(auto& c) { return std::tie(c.entry); }
};

// Adopts the newer parts of another shard's directory. Refused if that directory reveals that this
// shard has lost a change, because merging would hide the loss.
struct MergeDirectory {
  Directory directory;

  static auto Fields(auto& c) { return std::tie(c.directory); }
};

// Adopts shard 1's `directory` and erases `shard` from it, as the first step of removing that
// shard.
struct ForgetShard {
  ShardId shard = kNoShard;
  Directory directory;

  static auto Fields(auto& c) { return std::tie(c.shard, c.directory); }
};

// Gives the slots of a recovered shard a new epoch. It takes effect only once per recovery
// (generation.h).
struct SettleSlots {
  static auto Fields(auto&) { return std::tie(); }
};

// --- Changes that only the first shard accepts ---

// Reserves the next shard number.
struct ReserveShardId {
  ShardId shard = kNoShard;

  static auto Fields(auto& c) { return std::tie(c.shard); }
};

// Adds a shard to the directory, unless it is already listed.
struct ListShard {
  ShardInfo entry;

  static auto Fields(auto& c) { return std::tie(c.entry); }
};

// Removes a shard from the directory. Refused if the directory's version is not `expected_version`.
struct UnlistShard {
  ShardId shard = kNoShard;
  uint64_t expected_version = 0;

  static auto Fields(auto& c) { return std::tie(c.shard, c.expected_version); }
};

// Sets or clears ShardInfo::draining.
struct DrainShard {
  ShardId shard = kNoShard;
  bool draining = false;

  static auto Fields(auto& c) { return std::tie(c.shard, c.draining); }
};

// Sets or clears Directory::balancing.
struct SwitchBalancer {
  bool balancing = false;

  static auto Fields(auto& c) { return std::tie(c.balancing); }
};

// Adds a node to the list of spares, unless it is already listed.
struct ListSpare {
  Address address;

  static auto Fields(auto& c) { return std::tie(c.address); }
};

// Reserves or frees a listed spare.
struct UpdateSpare {
  Spare spare;

  static auto Fields(auto& c) { return std::tie(c.spare); }
};

struct UnlistSpare {
  Address address;

  static auto Fields(auto& c) { return std::tie(c.address); }
};

// The order of the alternatives is part of the log's format.
using DirectoryChange =
    std::variant<CreateDirectory, UpdateShard, MergeDirectory, ForgetShard, ReserveShardId,
                 ListShard, UnlistShard, DrainShard, SwitchBalancer, ListSpare, UpdateSpare,
                 UnlistSpare, SettleSlots>;

// Applies `change` to `state`. Duplicate or delayed changes are safe to apply. Returns kBusy if a
// later attempt may succeed, and kInvalidArgument if none will. An error leaves the state
// unchanged.
Status ApplyDirectoryChange(ShardState& state, const DirectoryChange& change);

}  // namespace kiwi::shards
