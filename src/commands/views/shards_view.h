// Lets commands describe the shards and change their directory.
#pragma once

#include <cstdint>
#include <memory>
#include <tuple>
#include <variant>
#include <vector>

#include "base/status.h"
#include "shard/core/directory_change.h"
#include "shard/core/report.h"
#include "shard/core/slots.h"
#include "shard/core/state.h"

namespace kiwi::commands {

// Holds what one node knows of the shards.
struct KnownShards {
  std::shared_ptr<const shard::ShardState> state;  // It is never null.
  // There is one for each shard of the state's directory, in the same order.
  std::vector<shard::ShardSummary> summaries;
  uint64_t cluster_id = 0;
};

// Makes a shard without slots of the blank nodes at these raft addresses.
struct AddShard {
  std::vector<Address> addresses;

  static auto Fields(auto& o) { return std::tie(o.addresses); }
};

// With `force`, all other shards must confirm the removal instead of this one, which may be dead.
struct RemoveShard {
  shard::ShardId shard = shard::kNoShard;
  bool force = false;

  static auto Fields(auto& o) { return std::tie(o.shard, o.force); }
};

// The order is part of the wire format. AddShard, SwitchBalancer and ListSpare create the directory if there is none.
using ShardOrder = std::variant<AddShard, RemoveShard, shard::DrainShard, shard::SwitchBalancer,
                                shard::ListSpare, shard::UnlistSpare>;

// Implementations are thread-safe.
class ShardsView {
 public:
  virtual ~ShardsView() = default;

  // Answers from memory, and never waits.
  virtual KnownShards Describe() = 0;

  // Has the first shard's leader carry out the order for the client that this thread serves, and returns the number of
  // an added shard. It waits, so a net loop must not call it. After kBusy, the order may have taken effect and should be
  // repeated; other errors are final.
  virtual Result<shard::ShardId> Order(const ShardOrder& order) = 0;
};

}  // namespace kiwi::commands
