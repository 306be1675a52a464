// The rules, without I/O, that keep an older copy of a shard from serving.
//
// A shard cannot tell from its own disks whether they were rolled back or copied. So after a cold
// start, in which all of its nodes were down at once, it checks in: its leader presents a
// description of the shard (Standing) to the leader of another shard, its witness, and serves once
// the witness has confirmed it. The witness can judge because it has logged the shard's generation,
// members, slots and version of the users. A serving node vouches for the other members of its
// shard, so a shard that keeps running needs no witness.
//
// A running shard keeps checking in, and asks all other shards in turn while its witness is silent.
// Each shard that is asked also checks itself against the Standing that it receives. Any shard that
// learns that it has lost a change stops serving until an operator runs `kiwi-ctl recover`
// (generation.h).
#pragma once

#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <tuple>
#include <vector>

#include "cluster/shards/core/report.h"
#include "cluster/shards/core/state.h"
#include "raft/identity/view.h"

namespace kiwi::shards {

// Returns the witness of shard `id`: shard 1, or for shard 1 the next lowest shard. Returns
// kNoShard if there is none.
ShardId WitnessOf(ShardId id, const Directory& directory);

// A leader's description of its shard for a check-in, taken after it has applied all committed
// entries.
struct Standing {
  uint64_t cluster_id = 0;
  ShardInfo shard;  // The entry that the directory should have for this shard.
  ShardState state;
  uint64_t node = 0;  // The leader's node id.
  uint64_t run = 0;   // Random for each start of the leader's process.
  bool cold = false;  // The leader has not checked in yet, so it does not serve.

  bool HasWitness(ShardId id) const { return WitnessOf(shard.id, state.directory) == id; }
  bool Valid() const { return shard.id != kNoShard && shard.FindNode(node) != nullptr; }
  static auto Fields(auto& s) {
    return std::tie(s.cluster_id, s.shard, s.state, s.node, s.run, s.cold);
  }
  bool operator==(const Standing&) const = default;
};

// The shard-related part of a node's self-description, encoded in identity::NodeView::shard.
struct ShardView {
  ShardState state;  // as applied on this node
  uint64_t users_version = 0;
  identity::Condition condition;  // kServing once the node has checked in, or needs no witness.
  uint64_t run = 0;
  std::optional<Address> caller;  // See Bus::LastCaller.

  static auto Fields(auto& v) {
    return std::tie(v.state, v.users_version, v.condition, v.run, v.caller);
  }
};

// Checks the shard `subject` against what another shard, `knower`, has logged about it. Returns
// kServing if `subject` is confirmed, and otherwise kWaiting, kNeedsRecovery or kFenced. A cold
// `knower` may itself be an older copy, so it confirms only the shard that is its witness.
//
// `subject` must be captured no earlier than `knower`, or it may look outdated. Before `subject`
// serves, its witness must log UpdateShard, and `subject` must take any newer users from the
// witness.
identity::Condition Judge(const Standing& subject, const Standing& knower);

// Returns why the node cannot be a spare, or an empty string.
std::string WhyNoSpare(const identity::NodeView& node);

// Returns the addresses at which the witness shard must look for another running copy of the shard
// `subject`.
std::vector<Address> PlacesOfCopies(const Standing& subject, const Directory& directory);
// Returns kFenced if one of the nodes belongs to another copy of `subject`, and otherwise kServing.
// A cold `subject` gets kWaiting if most of its listed voters are silent, because they may be the
// original.
identity::Condition JudgeCopies(const Standing& subject, const Directory& directory,
                                std::span<const identity::Surveyed> nodes);

}  // namespace kiwi::shards
