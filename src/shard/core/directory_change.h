// The rules by which a shard's log changes the directory, or its copy of it. They are pure functions.
//
// Adding a shard takes three entries. The first shard reserves a number, the invited cluster joins under it,
// and the first shard lists it. A shard that is not listed gets no slots, so the steps may end anywhere, and
// be repeated.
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

// --- changes that any cluster accepts ---

// Makes this cluster the first shard, with all slots.
struct FoundDeployment {
  uint64_t deployment = 0;
  ShardInfo founder;

  static auto Fields(auto& c) { return std::tie(c.deployment, c.founder); }
};

// Makes this empty cluster a further shard. A shard treats it like MergeDirectory.
struct JoinDeployment {
  ShardId shard = kNoShard;
  Directory directory;

  static auto Fields(auto& c) { return std::tie(c.shard, c.directory); }
};

// --- changes that any shard accepts ---

// Takes over the parts of another shard's directory that are newer.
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

// --- changes that only the first shard accepts ---

// Uses up the next number.
struct ReserveShardId {
  ShardId shard = kNoShard;

  static auto Fields(auto& c) { return std::tie(c.shard); }
};

// Adds or replaces the entry of a shard.
struct ListShard {
  ShardInfo entry;

  static auto Fields(auto& c) { return std::tie(c.entry); }
};

// Replaces the entry of a shard if it is listed.
struct UpdateShard {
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
    std::variant<FoundDeployment, JoinDeployment, MergeDirectory, ForgetShard, ReserveShardId,
                 ListShard, UpdateShard, UnlistShard, DrainShard, SwitchBalancer, ListSpare,
                 UpdateSpare, UnlistSpare>;

// Says where a cluster has keys. Only FoundDeployment and JoinDeployment depend on it.
struct StoredKeys {
  bool in_first_database = false;
  bool in_other_databases = false;
};

// Applies the change, which may be a repeated or late one. Returns kBusy if a later attempt may succeed, and
// otherwise kInvalidArgument; the state is unchanged then.
Status ApplyDirectoryChange(ShardState& state, const DirectoryChange& change, StoredKeys keys = {});

}  // namespace kiwi::shard
