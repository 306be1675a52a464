// `kiwi-ctl trace`: the lines of one traced request, from all nodes.
#pragma once

#include <string>

#include "ctl/cluster_client.h"
#include "ctl/shards/topology.h"

namespace kiwi::ctl {

// Asks the given nodes and all members that they name, or all shards if `topology` has any. Returns a tree with a branch
// for each node that has lines, beginning with the one that received the request. Nodes that do not answer are named on
// standard error. Fails if no node answers, or none has lines.
Result<std::string> DescribeTrace(const ClusterClientOptions& options, const Topology& topology,
                                  const std::string& id);

}  // namespace kiwi::ctl
