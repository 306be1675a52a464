// Computes the configuration that follows a membership change (dissertation chapter 4).
//
// A change of at most one voter takes effect at once (a simple change), because the old and new
// majorities overlap. Any other change enters a joint configuration, in which both majorities must
// agree, and an empty change leaves it again. A change may also update member records, such as
// addresses, with or without changing roles. Every node computes the same result from the same
// change.
#pragma once

#include "base/status.h"
#include "raft/core/message.h"
#include "raft/core/types.h"

namespace kiwi::raft {

// Returns kInvalidArgument if the change would leave no voter, enters a joint configuration twice,
// leaves one that was not entered, names node 0, or carries a member record that its steps do not
// allow. The result keeps the `index` and `voters_term` of `current`; the caller updates them.
Result<Membership> NextMembership(const Membership& current, const ConfChange& change);

// Returns kInvalidArgument, with advice for the operator, if the cluster's feature level (`needed`)
// is above the highest level that a node supports (`supported`).
Status CheckFeatureLevel(uint64_t needed, uint64_t supported);

// Checks that the lists are sorted, that roles do not overlap, and that a non-empty configuration
// has a voter.
Status CheckMembership(const Membership& conf);

}  // namespace kiwi::raft
