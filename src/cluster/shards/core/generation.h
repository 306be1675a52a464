// The rules that give a shard its state when a generation begins. A generation is the life of a
// shard from its bootstrap or a recovery until the next recovery. This file does no I/O.
//
// The bootstrap record (identity::JoinToken) carries the commands that set this state
// (commands::MakeGenerationCommand). They are applied on top of the recovered data, which comes
// from a surviving node (the donor) or a restored file. A recovery never changes who owns a slot:
// the newest known epoch decides, and a lost shard keeps its slots until it is recovered itself.
//
// A lost shard, an old disk or a backup may know of a migration that the new generation lacks. So
// after the witness has confirmed a recovered shard, and before that shard serves, the shard gives
// its slots an epoch above all earlier ones (SettleSlots). If another shard still claims one of
// these slots, it then sees that it is out of date and needs recovery itself.
//
// A recovery keeps the newest version of the ACL users, functions and settings, so that old
// passwords never come back. `kiwi-ctl recover` reads that version from the intact node with the
// highest ShardView::users_version (kReadShared), and the bootstrap record's commands
// install it unless the recovered data has a newer one. Only shard 1 accepts further ACL user
// changes, and it passes them on to the other shards.
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <tuple>
#include <vector>

#include "base/rpc/rpc.h"
#include "base/status.h"
#include "cluster/shards/core/state.h"
#include "raft/core/types.h"

namespace kiwi::shards {

// An encoded copy of the shared state (commands/shared_state.h). Version 0 means that there is no
// copy.
struct SharedCopy {
  uint64_t version = 0;
  std::string state = {};

  static auto Fields(auto& c) { return std::tie(c.version, c.state); }
};

// Returns the ACL users, functions and settings that a node has applied. It is a method of the
// identity service (raft/identity/protocol.h).
inline constexpr rpc::Method<rpc::Nothing, SharedCopy> kReadShared{"identity.read-shared", 30s};

struct GenerationStart {
  ShardId id = kNoShard;
  Directory directory;             // Determines which slots the shard owns.
  std::vector<Migration> dropped;  // Outgoing migrations whose target has deleted the copied keys.
  SharedCopy users;  // Not serialized, because a separate command installs the ACL users.

  bool Valid() const { return id != kNoShard && directory.Find(kFirstShard) != nullptr; }
  static auto Fields(auto& s) { return std::tie(s.id, s.directory, s.dropped); }
};

// Returns the 40-digit hexadecimal id that Redis clients see for `node`, or for the shard itself if
// `node` is kNoNode. `group` is the shard's membership.
std::string PublicName(const raft::Membership& group, raft::NodeId node = raft::kNoNode);
// Builds a shard's directory entry from its membership. Leaves users_version at 0.
ShardInfo DescribeShard(const raft::Membership& group);

// Merges the directories of all `states`, keeping the highest version, generations and slot epochs.
// If the result lists no shards, the cluster is not sharded, and its recovery needs no
// GenerationStart.
Directory NewestDirectory(std::span<const ShardState> states);

// Plans the state with which a recovered shard starts. `group` is its new membership. `answering`
// holds the states reported by this shard's nodes and by the other shards that have a leader,
// ordered by shard. `stored` holds further states, which may be stale. The caller fills in
// GenerationStart::users.
//
// Returns kInvalidArgument if a required shard is missing from `answering`. Recovering shard 1
// requires all other shards, and recovering any other shard requires shard 1. Shards named in
// `lost` are never required.
Result<GenerationStart> PlanGeneration(const raft::Membership& group,
                                       std::span<const ShardState> answering,
                                       std::span<const ShardState> stored,
                                       std::span<const ShardId> lost);

// Resets `state` for a new or recovered shard. Slots that it neither owns nor is receiving become
// garbage.
void BeginGeneration(ShardState& state, const GenerationStart& start);

}  // namespace kiwi::shards
