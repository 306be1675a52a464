// The rules that keep an outdated copy of a shard from serving. This file does no I/O.
//
// A shard cannot tell from its own disks whether they were rolled back or copied. So after a cold
// start, in which all of its nodes were down at once, the shard checks in: its leader sends a
// description of the shard (a Standing) to the leader of another shard, called the witness. The
// shard serves once the witness has confirmed the description. The witness can judge it because the
// witness's own log records the shard's generation, members, slots and ACL users version. A serving
// node vouches for the other members of its shard, so a shard that keeps running needs no witness.
//
// A running shard still checks in periodically. While its witness does not answer, it asks all
// other shards in turn. Each shard that is asked also checks its own state against the Standing
// that it receives. If a shard learns that it has lost a change, it stops serving until an operator
// runs `kiwi-ctl recover` (generation.h).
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

// Returns the witness of shard `id`, or kNoShard if there is none. Shard 1 is the witness of all
// other shards, and its own witness is the lowest-numbered other shard.
ShardId WitnessOf(ShardId id, const Directory& directory);

// The description of a shard that its leader sends in a check-in. The leader captures it after
// applying all committed entries.
struct Standing {
  uint64_t cluster_id = 0;
  ShardInfo shard;  // The entry that the directory should have for this shard.
  ShardState state;
  uint64_t node = 0;  // The leader's node id.
  uint64_t run = 0;   // Random id, chosen anew each time the leader's process starts.
  bool cold = false;  // True if the leader has not completed a check-in yet, and so is not serving.

  bool HasWitness(ShardId id) const { return WitnessOf(shard.id, state.directory) == id; }
  bool Valid() const { return shard.id != kNoShard && shard.FindNode(node) != nullptr; }
  static auto Fields(auto& s) {
    return std::tie(s.cluster_id, s.shard, s.state, s.node, s.run, s.cold);
  }
  bool operator==(const Standing&) const = default;
};

// The shard-related part of a node's self-description, encoded in identity::NodeView::shard.
struct ShardView {
  ShardState state;  // The state that this node has applied.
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
// `knower` may itself be an outdated copy, so it confirms `subject` only if `subject` is the
// knower's own witness.
//
// `subject` must be captured no earlier than `knower`, or `subject` may wrongly look outdated.
// Before `subject` serves, its witness must log UpdateShard, and `subject` must adopt any newer ACL
// users from the witness.
identity::Condition Judge(const Standing& subject, const Standing& knower);

// Returns why the node cannot be a spare, or an empty string.
std::string WhyNoSpare(const identity::NodeView& node);

// Returns the addresses at which the witness shard must look for another running copy of the shard
// `subject`.
std::vector<Address> PlacesOfCopies(const Standing& subject, const Directory& directory);
// Examines the `nodes` surveyed at PlacesOfCopies. Returns kFenced if one of them belongs to
// another copy of `subject`. Returns kWaiting if `subject` is cold and most of its listed voters do
// not answer, because those voters may be the original shard. Otherwise returns kServing.
identity::Condition JudgeCopies(const Standing& subject, const Directory& directory,
                                std::span<const identity::Surveyed> nodes);

// Returns the addresses at which `subject` must look for another owner of its slots before its
// check-in is waived: all that its directory lists.
std::vector<Address> PlacesOfOwners(const Standing& subject);
// Examines the `nodes` surveyed at PlacesOfOwners. Returns why the check-in must not be waived, or
// an empty string. It must not while another cluster or a copy of the shard serves its slots.
std::string WhyNoWaiver(const Standing& subject, std::span<const identity::Surveyed> nodes);

}  // namespace kiwi::shards
