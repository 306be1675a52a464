// How a disk enters a group that exists, and how it learns that the group has gone on without it.
#pragma once

#include <cstdint>
#include <span>
#include <vector>

#include "base/status.h"
#include "identity/condition.h"
#include "identity/view.h"

namespace kiwi::identity {

// --- a node that is no member ---

// Returns the nodes that it surveys: those of its list, or without a list the member that calls it.
std::vector<Address> ContactsOf(const NodeView& self);

struct Step {
  enum class Action : uint8_t { kWait, kAsk, kFound };
  Action action = Action::kWait;
  Address leader;       // The node to ask.
  Condition condition;  // The state of a blank node until the action has succeeded.
};

// Decides what the node does after a survey of its contacts. Before kFound, it must have run for long enough that a
// cluster with a member at its address would have called.
Step NextStep(const NodeView& self, std::span<const Surveyed> contacts);

// --- a leader ---

// Returns the ticket for a node that asks. The leader must commit the new record of its seat, as a learner, before it
// replies. `known` is the member at the node's address, or null, and `running` says that this member's present disk is
// connected. The errors are kBusy if asking again may help, and otherwise kInvalidArgument.
Result<Ticket> Admit(const raft::Membership& membership, raft::NodeId leader, const NodeView& node,
                     const raft::Member* known, bool running, Entropy entropy);
// Returns the ticket that makes the node member `id`, as an operator has asked. It fails like CheckTicket, and if the
// node is another member.
Result<Ticket> Appoint(const raft::Membership& membership, raft::NodeId leader,
                       const NodeView& node, raft::NodeId id, Entropy entropy);

// --- any node ---

// Returns kInvalidArgument unless the node may take the ticket, and so give up what it has.
Status CheckTicket(const NodeView& self, const Ticket& ticket);
// Returns true if the node has taken this ticket before.
bool HasTaken(const NodeView& self, const Ticket& ticket);
// Returns the founding record in another node's view if this node is to take it, or else null.
const Ticket* OfferedRecord(const NodeView& self, const NodeView& other);
// Returns true if `successor`, a generation of some group, bars this disk and is news to it.
bool IsBarredBy(const NodeView& self, const raft::Membership& successor);
// Returns true if a greeting from `other` makes it this node's NodeView::caller.
bool IsCaller(const NodeView& self, const NodeView& other);
// Returns the newest generation of its group that the node knows of.
raft::Membership NewestKnown(const NodeView& node);

}  // namespace kiwi::identity
