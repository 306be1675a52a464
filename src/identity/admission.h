// How a disk becomes a member: by founding a group of blank nodes, or by entering an existing
// group. Also decides when a disk is barred, because its group has moved on without it.
#pragma once

#include <cstdint>
#include <span>
#include <vector>

#include "base/status.h"
#include "identity/view.h"

namespace kiwi::identity {

// --- Founding a group ---

// Returns the founding record for the first shard of a new cluster (`cluster_id` 0), or for a
// further shard. All nodes must have answered and be blank, and must include the peers in their
// raft.initial-members. If one has a staged file, the group begins with it. Returns kBusy if a node
// has not answered, and otherwise kInvalidArgument.
Result<Ticket> PlanFounding(std::span<const Surveyed> nodes, uint64_t cluster_id, uint32_t shard,
                            Entropy entropy);

// Returns ok if a stored founding record may be delivered: all founders answer, and still have the
// blank disks that it names. A silent founder may hold the cluster's data. Errors as for
// PlanFounding.
Status CheckUnspent(std::span<const Surveyed> nodes, const Ticket& record);

// Makes the holders of the first seats voters, at most `voters_max` unless that is 0. All other members are learners.
void AssignRoles(uint64_t voters_max, Ticket* record);
// Returns kInvalidArgument unless the members can reach each other at the addresses that they announce.
Status CheckAddresses(const raft::Membership& membership);

// --- Entering a group: on a node that is not a member ---

// Returns the nodes to survey: the configured peers or, without any, NodeView::caller, the member that has recently
// contacted this node.
std::vector<Address> ContactsOf(const NodeView& self);

struct Step {
  enum class Action : uint8_t { kWait, kAsk, kFound };
  Action action = Action::kWait;
  Address leader;       // The node to ask.
  Condition condition;  // The blank node's state until the action succeeds.
};

// Decides what the node does after a survey of its contacts. Before acting on kFound, the node must have run long
// enough that an existing cluster with a member at its address would have contacted it.
Step NextStep(const NodeView& self, std::span<const Surveyed> contacts);

// --- On a leader ---

// Returns the ticket for a node that asks to join. The leader must commit the new record of its
// seat, as a learner, before it replies. `known` is the member at the node's address, or null.
// `running` is true if that member's current disk is connected. Returns kBusy if asking again may
// help, and otherwise kInvalidArgument.
Result<Ticket> Admit(const raft::Membership& membership, raft::NodeId leader, const NodeView& node,
                     const raft::Member* known, bool running, Entropy entropy);
// Returns the ticket that makes the node member `id`, at an operator's request. Fails like
// CheckTicket, and if the node is already another member.
Result<Ticket> Appoint(const raft::Membership& membership, raft::NodeId leader,
                       const NodeView& node, raft::NodeId id, Entropy entropy);

// --- On any node ---

// Returns kInvalidArgument unless the node may take the ticket, which discards its data.
Status CheckTicket(const NodeView& self, const Ticket& ticket);
// Returns true if the node has taken this ticket before.
bool HasTaken(const NodeView& self, const Ticket& ticket);
// Returns other.record if this node has a seat in that founding record and should take it. Otherwise returns null.
const Ticket* OfferedRecord(const NodeView& self, const NodeView& other);
// Returns true if `successor` is a generation of this disk's group that is newer than any it knows.
bool IsBarredBy(const NodeView& self, const raft::Membership& successor);
// Returns true if a greeting from `other` makes it this node's NodeView::caller.
bool IsCaller(const NodeView& self, const NodeView& other);
// Returns the newest generation of its group that the node knows of. Only cluster_id, shard and generation are set.
raft::Membership NewestKnown(const NodeView& node);

}  // namespace kiwi::identity
