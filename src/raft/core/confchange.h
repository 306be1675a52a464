// Membership changes (dissertation chapter 4) as a function from one configuration to the next.
//
// A change of at most one voter is applied at once (simple): the majorities of before and after
// overlap. Any other goes through a joint configuration, in which both majorities must agree, and
// which an empty change leaves. Every node computes the same result from the same committed change.
// Addresses and what else is known of members change in the same way, with the roles or alone.
#pragma once

#include "base/status.h"
#include "raft/core/message.h"
#include "raft/core/types.h"

namespace kiwi::raft {

// kInvalidArgument: no voter would be left, a joint configuration is entered twice or left when
// there is none, a simple change is wanted (and allowed) for more than one voter, a node is 0, or a
// member's record is not the change's to give. `index` and `voters_term` of the result are the
// argument's; the caller sets them.
Result<Membership> NextMembership(const Membership& current, const ConfChange& change);

// Returns kInvalidArgument, with advice for the operator, if a node that supports levels up to `supported` cannot
// run in a cluster at the level `needed`.
Status CheckFeatureLevel(uint64_t needed, uint64_t supported);

// Lists ascending and disjoint where they must be, at least one voter unless all is empty.
Status CheckMembership(const Membership& conf);

}  // namespace kiwi::raft
