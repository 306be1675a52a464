// Reconnects the nodes of a cluster after they have changed their addresses.
//
// A node that has moved announces its new address to the nodes that it can reach. That fails if
// they have all moved too, and a stopped shard that returns elsewhere looks like a copy to its
// witness. kiwi-ctl then introduces the nodes to each other (identity::Introduce). The nodes keep
// the introduction only in memory, and store the addresses in the usual way once they have met.
#pragma once

#include <string>
#include <vector>

#include "base/status.h"
#include "cluster/recovery/survey.h"
#include "ctl/recovery/raft_access.h"
#include "ctl/subcommand.h"
#include "raft/identity/protocol.h"

namespace kiwi::ctl {

// Returns true if `args` is a node id followed by one address.
bool NamesOneMember(const std::vector<std::string>& args);

// Runs `kiwi-ctl address`, which needs no leader. Introduces the nodes at `options.addresses` to
// each other and to all nodes that still answer at their stored addresses. Returns once all of them
// have stored the new addresses and serve.
//
// Changes nothing if a given address does not lead to a current member of the cluster, or if one
// member runs at two addresses.
//
// If NamesOneMember(options.addresses), sends RAFT.NODE ADDRESS to a client port instead. That
// member need not be running, so its address is not verified.
Status ChangeAddresses(const RaftAccessOptions& options);

// Introduces the current members in `cluster` to each other, and does not wait for them to meet.
// Does nothing if one member runs at two addresses.
void IntroduceNodes(identity::Nodes& nodes, const recovery::ClusterSurvey& cluster);

Subcommand AddressSubcommand();

}  // namespace kiwi::ctl
