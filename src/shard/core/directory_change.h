// Pure functions by which a shard's log changes the directory, or its copy of it.
//
// Adding a shard takes two entries. The first shard reserves a number, founds a group of blank
// nodes under it, and then lists it. An unlisted shard neither serves nor gets slots, so the steps
// may be interrupted anywhere, and repeated.
//
// Removing a shard takes two entries too. First the shard forgets itself, which it does only while
// it has no slots and no migrations. From then on it refuses imports. The first shard then unlists
// it, unless the directory has changed meanwhile, because a newer directory makes the shard accept
// imports again. If the shard is dead, all other shards forget it instead, and so begin no
// migration to it.
#pragma once

#include <cstdint>
#include <tuple>
#include <variant>

#include "base/status.h"
#include "shard/core/slots.h"
#include "shard/core/state.h"

namespace kiwi::shard {

// Creates the directory, with this cluster as the first shard and the owner of all slots.
struct CreateDirectory {
  ShardInfo founder;

  static auto Fields(auto& c) { return std::tie(c.founder); }
};

// --- Changes that any shard accepts ---

// Replaces the entry of a listed shard that has checked in, unless the stored entry is newer.
struct UpdateShard {
  ShardInfo entry;

  static auto Fields(auto& c) { return std::tie(c.entry); }
};

// Adopts the newer parts of another shard's directory. A shard that has lost a change which that directory shows
// refuses the merge, so that the loss stays detectable.
struct MergeDirectory {
  Directory directory;

  static auto Fields(auto& c) { return std::tie(c.directory); }
};

// Adopts the first shard's directory, without a shard that is being removed.
struct ForgetShard {
  ShardId shard = kNoShard;
  Directory directory;

  static auto Fields(auto& c) { return std::tie(c.shard, c.directory); }
};

// Gives the slots of a recovered shard a new epoch, once in each generation (generation.h).
struct SettleSlots {
  static auto Fields(auto&) { return std::tie(); }
};

// --- Changes that only the first shard accepts ---

// Reserves the next shard number.
struct ReserveShardId {
  ShardId shard = kNoShard;

  static auto Fields(auto& c) { return std::tie(c.shard); }
};

// Adds the entry of a shard, unless it is listed.
struct ListShard {
  ShardInfo entry;

  static auto Fields(auto& c) { return std::tie(c.entry); }
};

// Drops the entry of a shard, unless the directory has changed.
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

// Adds a free spare, unless it is listed.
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

// The order is part of the log's format.
using DirectoryChange =
    std::variant<CreateDirectory, UpdateShard, MergeDirectory, ForgetShard, ReserveShardId,
                 ListShard, UnlistShard, DrainShard, SwitchBalancer, ListSpare, UpdateSpare,
                 UnlistSpare, SettleSlots>;

// Applies the change, which may be a repeated or late one. Returns kBusy if a later attempt may
// succeed, and kInvalidArgument if none will. An error leaves the state unchanged.
Status ApplyDirectoryChange(ShardState& state, const DirectoryChange& change);

}  // namespace kiwi::shard
