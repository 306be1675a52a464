// Gives a shard its state when a generation begins, at its birth or in a recovery. This file has the rules, without I/O.
//
// The founding record has commands for this (commands::MakeGenerationCommand). They are applied after whatever the donor's
// log or a restored file holds, which may be nothing. A recovery never changes who owns a slot: the newest epoch that
// anybody knows decides, and a lost shard keeps its slots until it is recovered itself.
//
// Somebody who does not answer may know a migration that the new generation goes on without: a lost shard, an old disk or a
// backup. So once the witness has confirmed a recovered shard, and before it serves, the shard gives its slots an epoch above
// all earlier ones (SettleSlots). Whoever still claims one of them is then behind.
//
// Users, functions and settings keep their newest version. `kiwi-ctl recover` reads it from the intact node with the highest
// ShardView::users_version (identity::ReadShared), and the commands install it unless the data have a newer one. So old
// passwords never come back. Only shard 1 accepts further commands that change users, and passes them on.
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <tuple>
#include <vector>

#include "base/status.h"
#include "raft/core/types.h"
#include "shard/core/state.h"

namespace kiwi::shard {

// Users, functions and settings, encoded. Version 0 means none.
struct SharedCopy {
  uint64_t version = 0;
  std::string state;

  static auto Fields(auto& c) { return std::tie(c.version, c.state); }
};

struct GenerationStart {
  ShardId id = kNoShard;
  Directory directory;             // The shard owns the slots that this gives it.
  std::vector<Migration> dropped;  // Exports whose target has deleted its copy.
  SharedCopy users;                // Not encoded: a command of their own installs them.

  bool Valid() const { return id != kNoShard && directory.Find(kFirstShard) != nullptr; }
  static auto Fields(auto& s) { return std::tie(s.id, s.directory, s.dropped); }
};

// Returns the 40 hexadecimal digits by which Redis clients know a node of the group, or with `node` 0 the group itself.
std::string PublicName(const raft::Membership& group, raft::NodeId node = raft::kNoNode);
// Returns the entry of a group in the directory, without its users_version.
ShardInfo DescribeShard(const raft::Membership& group);

// Returns the newest directory in the states, with the newest generations and epochs of all. It has no shards if no
// state has any; a recovery then needs no command.
Directory NewestDirectory(std::span<const ShardState> states);

// Plans the start of `group`, the membership of a recovery's founding record. The caller adds the users. `answering` has
// the states of the nodes of this shard and of shards with a leader, ordered by shard. `stored` has states that may be stale.
//
// Shard 1 must answer, and to recover shard 1 all others must, unless they are named in `lost`. Returns
// kInvalidArgument otherwise.
Result<GenerationStart> PlanGeneration(const raft::Membership& group,
                                       std::span<const ShardState> answering,
                                       std::span<const ShardState> stored,
                                       std::span<const ShardId> lost);

// Makes `state` that of the new generation. The keys of all other slots become garbage.
void BeginGeneration(ShardState& state, const GenerationStart& start);

}  // namespace kiwi::shard
