// The rules by which a shard's log changes the directory, or its copy of it. They are pure functions.
//
// Adding a shard takes two entries. The first shard reserves a number, founds a group of blank nodes under it, and
// lists it. A shard that is not listed neither serves nor gets slots, so the steps may end anywhere, and be repeated.
//
// Removing a shard takes two entries. The shard forgets itself, which it does only while it has no slots and
// no migrations. From then on it refuses imports. The first shard then unlists it, unless the directory has
// changed meanwhile: a newer directory makes the shard accept imports again. If the shard is dead, all other
// shards forget it instead, and so begin no migration to it.
#pragma once

#include <cstdint>
#include <tuple>
#include <variant>

#include "base/status.h"
#include "shard/core/directory.h"
#include "shard/core/slots.h"
#include "shard/core/state.h"

namespace kiwi::shard {

// Gives a cluster its directory, in which it is the first shard, with all slots.
struct CreateDirectory {
  ShardInfo founder;

  static auto Fields(auto& c) { return std::tie(c.founder); }
};

// --- changes that any shard accepts ---

// Replaces the entry of a listed shard that has checked in, unless the entry is newer.
struct UpdateShard {
  ShardInfo entry;

  static auto Fields(auto& c) { return std::tie(c.entry); }
};

// Takes over the parts of another shard's directory that are newer. A shard that is behind refuses it, so that it
// remains behind.
struct MergeDirectory {
  Directory directory;

  static auto Fields(auto& c) { return std::tie(c.directory); }
};

// Takes over the first shard's directory, but without a shard that is being removed.
struct ForgetShard {
  ShardId shard = kNoShard;
  Directory directory;

  static auto Fields(auto& c) { return std::tie(c.shard, c.directory); }
};

// Gives the slots of a recovered shard a new epoch, once in each generation (generation.h).
struct SettleSlots {
  static auto Fields(auto&) { return std::tie(); }
};

// --- changes that only the first shard accepts ---

// Uses up the next number.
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

// Applies the change, which may be a repeated or late one. Returns kBusy if a later attempt may succeed, and
// otherwise kInvalidArgument; the state is unchanged then.
Status ApplyDirectoryChange(ShardState& state, const DirectoryChange& change);

}  // namespace kiwi::shard
