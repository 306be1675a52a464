// Moves slots from one shard to another with CLUSTER MIGRATESLOTS, and waits for the outcome.
#pragma once

#include <string>
#include <vector>

#include "base/function_ref.h"
#include "base/status.h"
#include "ctl/shards/directory_client.h"
#include "ctl/shards/topology.h"
#include "shard/core/slots.h"

namespace kiwi::ctl {

struct SlotMove {
  shard::ShardId source = shard::kNoShard;
  shard::ShardId target = shard::kNoShard;
  shard::SlotSet slots;
};

// Returns the entries of a reply to CLUSTER GETSLOTMIGRATIONS that are exports and have not ended.
std::vector<Value> RunningExports(const Value& migrations);

// Waits until no shard takes part in a migration, and returns the topology of that moment.
Result<Topology> AwaitNoMigration(DirectoryClient* directory);

// Returns once the directory shows the new owner. A migration that fails because a leader has
// changed is repeated. Returns kBusy if somebody else moves slots of the two shards or has moved these slots
// elsewhere, and the server's message for any other failure. `report` receives lines about the progress.
Status MoveSlots(DirectoryClient* directory, const SlotMove& move,
                 FunctionRef<void(const std::string&)> report);

}  // namespace kiwi::ctl
