// Implements `kiwi-ctl shard add`, `shard remove` and `rebalance`. These commands move slots
// through DirectoryClient, which talks to shard 1.
//
// The commands leave the balancer on, because an interrupted command could not turn it back on.
// Instead they follow the balancer's own plan, wait for its migrations, and ask for a new plan
// whenever the balancer has moved slots.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <vector>

#include "base/clock.h"
#include "base/function_ref.h"
#include "base/runtime/runtime.h"
#include "base/status.h"
#include "cluster/shards/core/slots.h"
#include "ctl/cluster_client.h"
#include "ctl/shards/topology.h"
#include "ctl/subcommand.h"

namespace kiwi::ctl {

// --- the client of shard 1 ---

// A client for the leader of shard 1, which keeps the shard directory and plans slot moves. Not
// thread-safe.
class DirectoryClient {
 public:
  // `options.nodes` may belong to any shard, or to a cluster without shards. `interrupted` is
  // optional. Once it returns true, methods that are waiting fail with kAborted.
  DirectoryClient(ClusterClientOptions options, Clock* clock,
                  std::function<bool()> interrupted = {});

  // Sends an idempotent command to the leader of shard 1 or of `shard`, and repeats it after a
  // failover. An error reply becomes kInvalidArgument, and a timeout kUnavailable.
  Result<Value> Send(const std::vector<std::string>& command);
  Result<Value> Send(const Shard& shard, const std::vector<std::string>& command);

  Result<Topology> Read();
  // Creates a shard from the nodes with these raft addresses, and returns its number.
  Result<shards::ShardId> AddShard(std::vector<std::string> nodes);
  // Polls the topology until `reached` returns true, and returns that topology. Migrations can take
  // arbitrarily long, so this gives up only if a shard has been down for the whole timeout.
  Result<Topology> Await(FunctionRef<bool(const Topology&)> reached);

  const ClusterClientOptions& options() const { return options_; }
  Clock* clock() const { return clock_; }

 private:
  Result<Value> Repeat(const ClusterClientOptions& cluster,
                       const std::vector<std::string>& command);
  void FollowFirstShard(const Topology& topology);
  Status Pause(runtime::Duration pause) const;

  ClusterClientOptions options_;  // Has the nodes of shard 1 once `located_` is set.
  bool located_ = false;
  Clock* const clock_;
  const std::function<bool()> interrupted_;
};

// --- one migration ---

struct SlotMove {
  shards::ShardId source = shards::kNoShard;
  shards::ShardId target = shards::kNoShard;
  shards::SlotSet slots;
};

// Returns the unfinished exports in a CLUSTER GETSLOTMIGRATIONS reply.
std::vector<Value> RunningExports(const Value& migrations);

// Moves the slots with CLUSTER MIGRATESLOTS, and returns once the shard directory shows the new
// owner. Retries the migration if it fails after a leader change. Returns kBusy if another
// migration interferes, and the server's message for any other failure. `report` receives progress
// lines.
Status MoveSlots(DirectoryClient* directory, const SlotMove& move,
                 FunctionRef<void(const std::string&)> report);

// --- the commands ---

// Each function below prints its plan and progress, and returns ok only once all its work is done.
// If `dry_run` is true, it changes nothing.

// Creates a shard from the uninitialized nodes with these raft addresses, unless they already form
// one, and waits until it serves. With `rebalance`, it then moves slots to the new shard.
Status AddShard(DirectoryClient* directory, const std::vector<std::string>& nodes, bool rebalance,
                bool dry_run);

// Asks for consent, moves all slots off a shard, and removes it. Succeeds if it was removed before.
Status RemoveShard(DirectoryClient* directory, shards::ShardId id, bool dry_run, bool yes);

// Removes the shard that has a node with this raft address. Succeeds if there is none, so it can be
// repeated.
Status RemoveShardAt(DirectoryClient* directory, const Address& raft_address, bool dry_run,
                     bool yes);

// Moves slots until the shards hold about the same amount of data.
Status Rebalance(DirectoryClient* directory, bool dry_run);

Subcommand ShardSubcommand();
Subcommand RebalanceSubcommand();

}  // namespace kiwi::ctl
