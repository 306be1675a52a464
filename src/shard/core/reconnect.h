// Makes one deployment again of shards that were restored or have lost a part of their logs. This file has all
// rules, without I/O. `kiwi-ctl shard reconnect` carries them out (docs/guides/restore.md).
//
// 1. A shard that may have forgotten migrations is *detached*. It serves nothing, and knows no other node.
//    A restore, a recovery and an accepted loss detach it at once; an older copy, when it hears from the others.
// 2. The operator's tool *isolates* all shards. Each gets a deployment id of its own, so no slot changes its owner.
// 3. The tool reads all states, and finds the newest copy of each slot.
// 4. It *reconnects* each shard to a directory with a new deployment id, to which no replaced shard has access.
//
// After an interruption, the tool begins again with step 2.
#pragma once

#include <cstdint>
#include <span>
#include <tuple>
#include <vector>

#include "base/status.h"
#include "shard/core/state.h"

namespace kiwi::shard {

// Makes a deployment id of random bits. It is not 0, and fits a signed integer of the protocol.
inline uint64_t DeploymentIdFrom(uint64_t entropy) { return (entropy >> 1) | 1; }

// The shard keeps its keys, hidden. `cluster_id` names its Raft group. Detaching it again changes nothing.
void Detach(ShardState& state, uint64_t cluster_id);
// Returns the state that a detached shard had before, or else `state` itself.
ShardState Undetached(const ShardState& state);
// Gives the shard this deployment id, and ends its undecided exports. It goes on serving its slots.
void Isolate(ShardState& state, uint64_t deployment);

// Returns true if a shard with this deployment id has missed a reconnection of this one, which makes it a replaced or
// forgotten shard, or an older copy. It must detach, because others may serve its slots.
bool Supersedes(const ShardState& state, uint64_t deployment);

// Says which shard has the newest copy of each slot.
struct SlotSurvey {
  SlotMap slots;      // Each slot has one of the surveyed shards as its owner.
  SlotSet outdated;   // The owner's copy is from before a migration, and lacks all later writes.
  SlotSet lost;       // No shard has a copy.
  SlotMap announced;  // These are the newest statements in all directories.

  bool whole() const { return outdated.empty() && lost.empty(); }
};
// `states` must be Undetached, not empty, and ascend by id.
SlotSurvey SurveySlots(std::span<const ShardState> states);
// Returns the shards that the newest directory lists and `states` lacks.
std::vector<ShardId> MissingShards(std::span<const ShardState> states);

// A shard's leader describes the shard in this way.
struct ShardDump {
  ShardState state;
  ShardInfo self;  // It has the present nodes and their addresses.

  static auto Fields(auto& d) { return std::tie(d.state, d.self); }
};

struct Reconnection {
  uint64_t isolated_as = 0;  // The shard must have this deployment id.
  ShardId id = kNoShard;     // It changes only for a shard that replaces a missing first shard.
  Directory directory;
  SlotSet emptied;  // The shard deletes what is left of these lost slots, before it serves them.

  static auto Fields(auto& r) { return std::tie(r.isolated_as, r.id, r.directory, r.emptied); }
};
// Returns a Reconnection for each dump. They must not be empty, and ascend by id. Missing shards are forgotten.
std::vector<Reconnection> PlanReconnection(std::span<const ShardDump> dumps, uint64_t deployment);
// Returns kInvalidArgument if the plan was made for another state.
Status Reconnect(ShardState& state, const Reconnection& plan);

}  // namespace kiwi::shard
