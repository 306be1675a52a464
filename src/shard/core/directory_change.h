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

#include "base/status.h"
#include "shard/core/directory.h"
#include "shard/core/slots.h"
#include "shard/core/state.h"

namespace kiwi::shard {

struct DirectoryChange {
  // The numbers are part of the log's format. Each comment names the fields that the kind uses.
  enum class Kind : uint8_t {
    kFound = 1,   // The cluster of `members` becomes the first shard of deployment `number`.
    kJoin = 2,    // The cluster becomes `shard` of the deployment of `directory`.
    kMerge = 3,   // The shard takes over what `directory` knows better.
    kForget = 4,  // The shard takes over `directory`, but without `shard`.
    // Only the first shard takes the following kinds.
    kReserve = 5,       // The number `shard` is used up.
    kList = 6,          // The directory gets or replaces the entry `members`.
    kUpdate = 7,        // The directory replaces the entry `members` if it has one.
    kUnlist = 8,        // The directory drops `shard` if its version is `number`.
    kDrain = 9,         // `shard` is to give up its slots if `on` is set.
    kBalance = 10,      // The balancer is `on`.
    kAddSpare = 11,     // The directory lists `spare` as free, unless it has it.
    kUpdateSpare = 12,  // `spare` is reserved or freed.
    kRemoveSpare = 13,  // The directory drops `spare`.
  };

  Kind kind = Kind::kMerge;
  ShardId shard = kNoShard;
  uint64_t number = 0;
  bool on = false;
  ShardInfo members = {};
  Directory directory = {};
  Spare spare = {};

  static auto Fields(auto& c) {
    return std::tie(c.kind, c.shard, c.number, c.on, c.members, c.directory, c.spare);
  }
};

// Says where a cluster has keys. Only kFound and kJoin depend on it.
struct StoredKeys {
  bool in_first_database = false;
  bool in_other_databases = false;
};

// Applies the change, which may be a repeated or late one. Returns kBusy if a later attempt may succeed, and
// otherwise kInvalidArgument; the state is unchanged then.
Status ApplyDirectoryChange(ShardState& state, const DirectoryChange& change, StoredKeys keys = {});

}  // namespace kiwi::shard
