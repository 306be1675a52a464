// Lets commands describe the shards of a deployment, and change its directory.
#pragma once

#include <cstdint>
#include <memory>
#include <vector>

#include "base/status.h"
#include "shard/core/directory.h"
#include "shard/core/reconnect.h"
#include "shard/core/report.h"
#include "shard/core/slots.h"
#include "shard/core/state.h"

namespace kiwi::commands {

// Holds what one node knows of its deployment.
struct KnownShards {
  std::shared_ptr<const shard::ShardState> state;  // It is never null.
  // There is one for each shard of the state's directory, in the same order.
  std::vector<shard::ShardSummary> summaries;
  bool awaits_shard = false;  // The cluster serves no slots until it is a shard (shard.required).

  // Returns true if the cluster may be a shard that has lost its disks. Its empty data must not replace a copy.
  bool may_be_wiped() const { return awaits_shard && !state->sharded(); }
};

// Implementations are thread-safe.
class ShardsView {
 public:
  virtual ~ShardsView() = default;

  // Answers from memory, and never waits.
  virtual KnownShards Describe() = 0;

  // The following calls wait for the first shard's leader, so a net loop must not make them. Each may be
  // repeated. After kBusy, a call may have taken effect and should be repeated; other errors are final.

  // Makes this cluster the first shard, unless it is a shard already.
  virtual Status Init() = 0;
  // Adds the empty cluster of the node at `address` as a shard without slots, and returns its number.
  virtual Result<shard::ShardId> Add(const shard::Address& address) = 0;
  virtual Status SetDraining(shard::ShardId id, bool on) = 0;
  // With `force`, all other shards are asked instead of this one, which may be dead.
  virtual Status Remove(shard::ShardId id, bool force) = 0;
  virtual Status SetBalancing(bool on) = 0;

  // These calls concern only this node's own shard (shard/core/reconnect.h). The changes wait until a majority
  // has synced them, and have the errors of the calls above.
  virtual shard::ShardDump Dump() = 0;
  virtual Status Isolate(uint64_t deployment) = 0;
  virtual Status Reconnect(const shard::Reconnection& plan) = 0;
};

}  // namespace kiwi::commands
