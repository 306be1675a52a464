// `kiwi-ctl trace`: the lines of one traced request, from all nodes.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "ctl/cluster_client.h"
#include "ctl/shards/topology.h"

namespace kiwi::ctl {

struct TraceEvent {
  int64_t unix_us = 0;  // by the node's clock
  std::string module;
  std::string line;
};

struct NodeTrace {
  std::string node;     // This is its id, followed by its shard if there are shards.
  std::string address;  // for clients
  std::vector<TraceEvent> events;
};

// Asks the nodes given and all members that they name, or all shards if `topology` has any. Members that do
// not answer are named on standard error. Fails if no node answers.
Result<std::vector<NodeTrace>> CollectTrace(const ClusterClientOptions& options,
                                            const Topology& topology, const std::string& id);

// A branch for each node that has lines, the one that received the request first. Each line shows when
// it was written, and how long after the line before it.
std::string DrawTrace(const std::string& id, std::vector<NodeTrace> nodes);

}  // namespace kiwi::ctl
