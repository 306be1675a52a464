#pragma once

#include <cstdint>
#include <span>

#include "base/status.h"
#include "identity/view.h"

namespace kiwi::identity {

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

}  // namespace kiwi::identity
