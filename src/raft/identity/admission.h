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

// Returns the JoinToken that bootstraps a shard on `nodes`: the first shard of a new cluster if
// `cluster_id` is 0, and otherwise a further shard of that cluster. All nodes must have answered
// and be uninitialized, and `nodes` must include every node in their raft.initial-members. If one
// was started with
// --restore-from, the shard begins with its data. Returns kBusy if a node has not answered, and
// kInvalidArgument for any other obstacle.
Result<JoinToken> PlanBootstrap(std::span<const Surveyed> nodes, uint64_t cluster_id,
                                uint32_t shard, Entropy entropy);

// Returns ok if the stored bootstrap `record` is still unused, and so may be delivered: all its
// nodes answer, and still have the uninitialized disks that it names. Returns kBusy if a node does
// not answer, because that node may hold the cluster's data, and kInvalidArgument for any other
// obstacle.
Status CheckUnspent(std::span<const Surveyed> nodes, const JoinToken& record);

// Makes the nodes in record->reservations voters, in order, up to `voters_max` (0: all). Other
// members become learners.
void AssignRoles(uint64_t voters_max, JoinToken* record);
// Returns kInvalidArgument unless the members can reach each other at the addresses that they
// announce.
Status CheckAddresses(const raft::Membership& membership);

// --- On a node that is not a member ---

// Returns the nodes to survey: the configured peers or, without any, NodeView::caller, the member
// that has recently contacted this node.
std::vector<Address> ContactsOf(const NodeView& self);

struct Step {
  enum class Action : uint8_t { kWait, kAsk, kBootstrap };
  Action action = Action::kWait;
  Address leader;       // The node to ask.
  Condition condition;  // The state that the node reports until the action succeeds.
};

// Decides from its contacts' answers whether a non-member waits, asks a leader to admit it, or
// bootstraps a cluster. Before acting on kBootstrap, the node must have run long enough for an
// existing cluster to contact it, in case such a cluster has a member at this address.
Step NextStep(const NodeView& self, std::span<const Surveyed> contacts);

// --- On a leader ---

// Returns the JoinToken for a node that asks to join. Before it replies, the leader must commit the
// node's new member record, as a learner. `known` is the existing member at the node's address, or
// null. `running` is true if that member's current disk is connected. Errors: kBusy if asking again
// may help, and otherwise kInvalidArgument.
Result<JoinToken> Admit(const raft::Membership& membership, raft::NodeId leader,
                        const NodeView& node, const raft::Member* known, bool running,
                        Entropy entropy);
// Returns the JoinToken that makes `node` the member `id`, at an operator's request. Returns
// kInvalidArgument if CheckToken refuses it, or if the node is already a member with another id.
Result<JoinToken> Appoint(const raft::Membership& membership, raft::NodeId leader,
                          const NodeView& node, raft::NodeId id, Entropy entropy);

// --- On any node ---

// Returns kInvalidArgument unless the node may accept the token. Accepting it makes the node give
// up its current data, unless it is the donor.
Status CheckToken(const NodeView& self, const JoinToken& token);
// Returns true if the node has already accepted this join token.
bool HasTaken(const NodeView& self, const JoinToken& token);
// Returns other.record, the JoinToken that bootstrapped the shard of `other`, if it names this node
// and this node should accept it. Otherwise returns null.
const JoinToken* OfferedRecord(const NodeView& self, const NodeView& other);
// Returns true if `successor` belongs to this node's shard, and has a newer generation than any
// that the node knows.
bool IsFencedBy(const NodeView& self, const raft::Membership& successor);
// Returns true if a Hello from `other` should set self.caller: this node is orphaned(), and `other`
// is not.
bool IsCaller(const NodeView& self, const NodeView& other);
// Returns the newest generation of its shard that the node knows of. Sets only cluster_id, shard
// and generation.
raft::Membership NewestKnown(const NodeView& node);

}  // namespace kiwi::identity
