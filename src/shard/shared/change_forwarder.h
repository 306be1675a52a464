#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "base/status.h"
#include "commands/views/shared_view.h"
#include "keyspace/slot_states.h"
#include "shard/node/service.h"

namespace kiwi::shard {

// Passes the changes of this node's clients to the first shard, and waits until all shards have
// them. Thread-safe; runs on its callers' threads.
class ChangeForwarder final : public commands::SharedView {
 public:
  explicit ChangeForwarder(const LocalShard& local) : local_(local) {}

  bool active() const override { return local_.keyspace->slots().sharded(); }
  commands::SharedOutcome Change(const commands::SharedChange& change) override;

 private:
  Status AwaitFirstShard();
  // Returns the shards that lack the version after the wait, or an empty string.
  std::string AwaitShards(uint64_t version);
  bool AwaitOwnNode(uint64_t version);
  Result<std::vector<ShardId>> AskLacking(uint64_t version);

  const LocalShard local_;
};

}  // namespace kiwi::shard
