#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <string_view>
#include <utility>

#include "base/status.h"
#include "pubsub/pubsub.h"
#include "shard/core/directory.h"
#include "shard/node/self.h"
#include "shard/node/service.h"
#include "shard/publish/batch.h"

namespace kiwi::shard {

// Delivers the messages of other shards to this node's clients, and passes them on to the other
// members. Transport's thread only.
class PublishReceiver {
 public:
  // Create the receiver before the transport starts. `pubsub` must outlive it.
  PublishReceiver(const LocalShard& local, pubsub::Pubsub* pubsub);

 private:
  Result<std::string> OnBatch(std::string_view request);
  // Records the batch. Returns false if this one or a later one has already arrived.
  bool IsNew(const PublishHead& head);
  void PassOn(PublishHead head, std::string_view messages, uint64_t count);

  const LocalShard local_;
  pubsub::Pubsub& pubsub_;
  std::map<std::pair<ShardId, uint64_t>, PublishHead> last_;  // by shard and node
  std::map<Address, int64_t> skipped_until_ms_;  // unreachable members
};

}  // namespace kiwi::shard
