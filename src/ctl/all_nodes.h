// Connects to every member of a cluster, in all its shards.
#pragma once

#include <memory>
#include <string>
#include <vector>

#include "base/clock.h"
#include "base/status.h"
#include "ctl/cluster_client.h"
#include "ctl/member.h"

namespace kiwi::ctl {

struct NodeName {
  std::string node;   // A NodeLabel, such as "2 (kiwi-1)".
  std::string shard;  // Such as "shard 3". Empty without shards.
};

// Returns text such as "nodes 1, 2 of shard 1 and node 1 of shard 2". The names of a shard must be
// adjacent.
std::string DescribeNodes(const std::vector<NodeName>& names);

struct NodeLink {
  NodeName name;
  Member member;
  std::unique_ptr<Client> client = nullptr;  // Null if the node could not be reached.
  Status failure = {};                       // Why `client` is null.

  std::string Label() const { return DescribeNodes({name}); }
};

// Returns a link for each member, ordered by shard. Each connection is verified to lead to its
// member. If the address that a member announces is out of reach, further connections to
// `options.nodes` may find it, because those may be load balancers. Fails if the list of members is
// unavailable, but not if some of them are.
Result<std::vector<NodeLink>> ConnectToAllNodes(const ClusterClientOptions& options, Clock* clock);

}  // namespace kiwi::ctl
