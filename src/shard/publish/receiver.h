// Delivers the messages of other shards to this node's clients, and passes them on to the other members.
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

// Only the transport's thread uses the object.
class PublishReceiver {
 public:
  // Create the receiver before the transport starts. `pubsub` must outlive it.
  PublishReceiver(const LocalShard& local, pubsub::Pubsub* pubsub);

 private:
  Result<std::string> OnBatch(std::string_view request);
  // Notes the batch. Returns false if this one or a later one has been here before.
  bool IsNew(const PublishHead& head);
  void PassOn(PublishHead head, std::string_view messages, uint64_t count);

  const LocalShard local_;
  pubsub::Pubsub& pubsub_;
  std::map<std::pair<ShardId, uint64_t>, PublishHead> last_;  // The keys are shard and node.
  std::map<Address, int64_t> skipped_until_ms_;               // These members are unreachable.
};

}  // namespace kiwi::shard
