// Computes the configuration that results from a membership change (Raft dissertation, chapter 4).
//
// A simple change, which affects at most one voter, takes effect in a single step, because the old
// and new majorities overlap. Any other change first enters a joint configuration, in which both
// majorities must agree; a later empty change leaves it. A change may also update member records,
// such as addresses, with or without changing roles. Every node computes the same result from the
// same change.
#pragma once

#include "base/status.h"
#include "raft/core/message.h"
#include "raft/core/types.h"

namespace kiwi::raft {

// Returns the membership that results from applying `change` to `current`. `index` and
// `voters_term` are copied unchanged; the caller must update them. Returns kInvalidArgument if the
// change would remove the last voter, enters a joint configuration while already in one, leaves one
// while not in one, names node 0, or carries a member record that does not match its steps.
Result<Membership> NextMembership(const Membership& current, const ConfChange& change);

// Returns kInvalidArgument, with advice for the operator, if the cluster's feature level (`needed`)
// is above the highest level that a node supports (`supported`).
Status CheckFeatureLevel(uint64_t needed, uint64_t supported);

// Checks that the lists are sorted, that roles do not overlap, and that a non-empty configuration
// has a voter.
Status CheckMembership(const Membership& conf);

}  // namespace kiwi::raft
