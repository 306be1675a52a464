// `kiwi-ctl status` and `kiwi-ctl trace`, which collect and show what the nodes of a running
// cluster report.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>

#include "base/clock.h"
#include "base/status.h"
#include "ctl/cluster_client.h"
#include "ctl/shards/topology.h"
#include "ctl/subcommand.h"

namespace kiwi::ctl {

// Shows all shards, or with `local` only the shard of `options.nodes`. Returns the exit code:
// - 0 if the cluster is healthy;
// - kExitDegraded if all writes can commit, but a node has a condition that is worse than a
// warning;
// - kExitFailed if some writes cannot commit, or no node answers.
int ShowStatus(const ClusterClientOptions& options, bool local, Clock* clock);
// Returns what AwaitSettled would still wait for in the shard of `options.nodes`, or an empty
// string. `commits` carries state from one call to the next, and starts empty.
std::string WhyUnsettled(const ClusterClientOptions& options,
                         std::map<std::string, int64_t>* commits, Clock* clock);
// Waits until every member serves and has applied the log, then shows the status and returns 0.
// Returns kExitFailed after `limit_ms`, if given, or at a permanent error such as a wrong password.
int AwaitSettled(const ClusterClientOptions& options, bool local, std::optional<int64_t> limit_ms,
                 Clock* clock);

// Shows the log lines of a traced request as a tree, with a branch for each node of any shard.
// Nodes that do not answer are named on standard error. Fails if no node answers, or none has
// lines.
Status ShowTrace(const ClusterClientOptions& options, const std::string& id);

// WriteFault and DescribeCluster take a reply to RAFT.STATUS.

// Returns why the node cannot commit writes, or an empty string.
std::string WriteFault(const Value& status);
// Formats the members as a table.
std::string DescribeCluster(const Value& status);

// Queries all shards, and formats the shards and their nodes as tables.
std::string DescribeShards(Topology topology, const ClusterClientOptions& options, Clock* clock);

Subcommand StatusSubcommand();
Subcommand TraceSubcommand();

}  // namespace kiwi::ctl
