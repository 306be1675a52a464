#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <map>
#include <string_view>
#include <vector>

#include "base/mutex.h"
#include "base/status.h"
#include "pubsub/pubsub.h"
#include "shard/core/directory.h"
#include "shard/node/self.h"
#include "shard/node/service.h"
#include "shard/publish/batch.h"
#include "shard/publish/outbox.h"

namespace kiwi::shard {

// Sends the messages that are published on this node to one node of each other shard. Thread-safe.
class PublishSender {
 public:
  // Create the sender before the node starts. `pubsub` must outlive it.
  PublishSender(const LocalShard& local, pubsub::Pubsub* pubsub);

  Status Start();
  void Stop() { thread_.Stop(); }

 private:
  struct Target {
    Outbox outbox;
    uint64_t node = 0;  // Batches go to this node for as long as it confirms them.
    bool sending = false;
    size_t failures = 0;  // consecutive
    int64_t retry_ms = 0;  // earliest time of the next attempt
  };

  void Pass(std::string_view channel, std::string_view message);
  void NoteState();

  // These run on the sender's thread.
  void Tick();
  void Send(const ShardInfo& shard, Target& target);
  void OnAnswer(ShardId id, bool confirmed);
  void CountDropped(uint64_t count, ShardId shard);

  const LocalShard local_;
  pubsub::Pubsub& pubsub_;
  std::atomic<bool> active_{false};  // True if there are other shards.

  Mutex mu_;
  std::vector<Parcel> fresh_ KIWI_GUARDED_BY(mu_);
  size_t fresh_bytes_ KIWI_GUARDED_BY(mu_) = 0;

  // Sender's thread only.
  PublishHead head_;
  std::map<ShardId, Target> targets_;

  ServiceThread thread_;
};

}  // namespace kiwi::shard
