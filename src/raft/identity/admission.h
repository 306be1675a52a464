// Rules by which a node's disk (its data directory) becomes a member of a shard: by bootstrapping
// the shard together with other uninitialized nodes, or by joining it. The rules also decide when a
// disk is fenced because a recovery has ended its generation.
#pragma once

#include <cstdint>
#include <span>
#include <vector>

#include "base/status.h"
#include "raft/identity/view.h"

namespace kiwi::identity {

// --- Bootstrapping a shard ---

// Returns the JoinToken that bootstraps a shard on `nodes`. If `cluster_id` is 0, this is the first
// shard of a new cluster; otherwise it is an additional shard of that cluster. All nodes must have
// answered and be uninitialized, and `nodes` must include every node in their raft.initial-members.
// If a node was started with --restore-from, the shard begins with that node's data. Returns kBusy
// if a node has not answered, and kInvalidArgument for any other problem.
Result<JoinToken> PlanBootstrap(std::span<const Surveyed> nodes, uint64_t cluster_id,
                                uint32_t shard, Entropy entropy);

// Returns kBusy while one of the nodes is still listening for a cluster that lists it. Check this
// before a new cluster is bootstrapped.
Status CheckListened(std::span<const Surveyed> nodes);

// Checks that the stored bootstrap `record` is still unused, and so may be delivered: all the nodes
// that it names must answer, and must still have the same uninitialized disks. Returns kBusy if a
// node does not answer, because that node may hold the cluster's data. Returns kInvalidArgument for
// any other problem.
Status CheckUnspent(std::span<const Surveyed> nodes, const JoinToken& record);

// Makes the first `voters_max` nodes in record->reservations voters, or all of them if `voters_max`
// is 0. All other members become learners. A standby votes only if it is the donor, or if all of
// these nodes are standbys.
void AssignRoles(uint64_t voters_max, JoinToken* record);
// Returns kInvalidArgument unless the members can reach each other at the addresses that they
// announce.
Status CheckAddresses(const raft::Membership& membership);

// --- On a node that is not a member ---

// Returns the addresses that this node should survey: its configured peers. If it has none, returns
// the member that recently contacted it (NodeView::caller).
std::vector<Address> ContactsOf(const NodeView& self);

struct Step {
  enum class Action : uint8_t { kWait, kAsk, kBootstrap };
  Action action = Action::kWait;
  Address leader;       // The leader to ask for admission.
  Condition condition;  // The state that the node reports until the action succeeds.
};

// Decides what a node that is not a member should do next, based on its contacts' answers: wait,
// ask a leader for admission, or bootstrap a cluster. Before acting on kBootstrap, the node must
// have run long enough for an existing cluster to contact it, in case such a cluster has a member
// at this address.
Step NextStep(const NodeView& self, std::span<const Surveyed> contacts);

// --- On a leader ---

// Returns the JoinToken for a node that asks to join. Before sending the token, the leader must
// commit a membership change that adds the node's new member record as a learner. `known` is the
// existing member at the node's address, or null. `running` is true if that member is currently
// connected with its registered disk. Returns kBusy if a retry may succeed, and kInvalidArgument
// for any other refusal.
Result<JoinToken> Admit(const raft::Membership& membership, raft::NodeId leader,
                        const NodeView& node, const raft::Member* known, bool running,
                        Entropy entropy);
// Returns the JoinToken that makes `node` the member `id`, at an operator's request. Returns
// kInvalidArgument if CheckToken refuses the token, or if the node is already a member with another
// id.
Result<JoinToken> Appoint(const raft::Membership& membership, raft::NodeId leader,
                          const NodeView& node, raft::NodeId id, Entropy entropy);

// --- On any node ---

// Returns kInvalidArgument unless the node may accept the token. A node that accepts a token gives
// up its current data, unless that node is the donor.
Status CheckToken(const NodeView& self, const JoinToken& token);
// Returns true if the node has already accepted this join token.
bool HasTaken(const NodeView& self, const JoinToken& token);
// Returns the bootstrap record that `other` is passing on (other.record), if the record names this
// node and this node should accept it. Otherwise returns null.
const JoinToken* OfferedRecord(const NodeView& self, const NodeView& other);
// Returns true if `successor` belongs to this node's shard, and has a newer generation than any
// that the node knows.
bool IsFencedBy(const NodeView& self, const raft::Membership& successor);
// Returns true if the node is a learner whose generation only automatic recoveries separate from
// `generation`. It may then rejoin without an operator: all voters took part in those recoveries,
// so they have lost only the writes that raft.fsync allows them to lose.
bool MissedAutomaticRecovery(const NodeView& node, uint64_t generation);
// Returns true if this node should remember `other`, the sender of a Hello, in self.caller. That is
// the case if this node is orphaned() and `other` is not.
bool IsCaller(const NodeView& self, const NodeView& other);
// Returns true if `other`, the sender of a Hello, takes this node for a member of its own cluster
// or shard, although this node belongs to a different one.
bool IsForeignCaller(const NodeView& self, const NodeView& other);
// Returns the newest generation that the node has heard of for its shard. Only cluster_id, shard
// and generation are set in the result.
raft::Membership NewestKnown(const NodeView& node);

}  // namespace kiwi::identity
