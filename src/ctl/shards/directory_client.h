// Talks to the leader of the first shard, which has the directory and runs the planner.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <vector>

#include "base/clock.h"
#include "base/function_ref.h"
#include "base/status.h"
#include "ctl/cluster_client.h"
#include "ctl/shards/topology.h"

namespace kiwi::ctl {

// One thread at a time.
class DirectoryClient {
 public:
  // `options.nodes` may belong to any shard, or to a cluster without shards. Waiting ends with kAborted once
  // `interrupted`, which may be empty, returns true.
  DirectoryClient(ClusterClientOptions options, Clock* clock,
                  std::function<bool()> interrupted = {});

  // Sends a command that may run twice to the leader of the first shard or of `shard`, and repeats it across a
  // failover. A server's error becomes kInvalidArgument, and the end of the timeout kUnavailable.
  Result<Value> Tell(const std::vector<std::string>& command);
  Result<Value> Tell(const Shard& shard, const std::vector<std::string>& command);

  Result<Topology> Read();
  // Makes a shard of the nodes with these raft addresses, and returns its number.
  Result<shard::ShardId> AddShard(std::vector<std::string> nodes);
  // Polls the topology until `reached` holds for it, and returns it. A migration may take any time, so this
  // gives up only when a shard has been down for the timeout.
  Result<Topology> Await(FunctionRef<bool(const Topology&)> reached);

  const ClusterClientOptions& options() const { return options_; }
  Clock* clock() const { return clock_; }

 private:
  Result<Value> Repeat(const ClusterClientOptions& cluster,
                       const std::vector<std::string>& command);
  void FollowFirstShard(const Topology& topology);
  Status Pause(int64_t pause_ms) const;

  ClusterClientOptions options_;  // It names the nodes of the first shard once `located_` is set.
  bool located_ = false;
  Clock* const clock_;
  const std::function<bool()> interrupted_;
};

}  // namespace kiwi::ctl
