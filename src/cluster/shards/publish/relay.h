// Relays Pub/Sub messages to the other shards (README.md).
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <deque>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <tuple>
#include <utility>
#include <vector>

#include "base/mutex.h"
#include "base/runtime/service.h"
#include "base/status.h"
#include "clients/pubsub/pubsub.h"
#include "cluster/shards/core/slots.h"
#include "cluster/shards/core/state.h"
#include "cluster/shards/node/bus.h"
#include "cluster/shards/node/local_shard.h"

namespace kiwi::shards {

struct PublishHead {
  // `shard`, `node` and `run` identify the publishing process. `run` is a random id, chosen each
  // time the process starts.
  ShardId shard = kNoShard;
  uint64_t node = 0;
  uint64_t run = 0;
  // The batch's sequence number within the publishing process. A resent batch keeps its number.
  uint64_t number = 0;
  // True if another member of the receiver's shard forwarded the batch, so it must not be forwarded
  // again.
  bool passed_on = false;

  static auto Fields(auto& h) { return std::tie(h.shard, h.node, h.run, h.number, h.passed_on); }
};

// No more messages are added to a batch once it reaches this size, because delivering a batch
// blocks the transport's thread.
inline constexpr size_t kPublishBatchBytes = 64 << 10;

struct PublishBatch {
  PublishHead head;
  std::string messages;  // Each is a channel name and a payload, both length-prefixed.

  static auto Fields(auto& b) { return std::tie(b.head, b.messages); }
};

// Messages that were published at about the same time. Shared by all outboxes.
struct Parcel {
  std::string bytes;  // encoded as in a batch
  uint64_t count = 0;
  int64_t born_ms = 0;
};

// Holds published messages until one destination shard has acknowledged them. Not thread-safe.
class Outbox {
 public:
  // An outbox refuses further messages once it holds this much.
  static constexpr size_t kBytesMax = size_t{16} << 20;
  // Messages older than this are dropped, so that a shard does not receive stale ones after an
  // outage.
  static constexpr int64_t kAgeMsMax = 10'000;

  // Returns false if the outbox is full.
  bool Add(std::shared_ptr<const Parcel> parcel);
  // Drops the messages that are too old, and returns how many were dropped. Must not be called
  // while a batch is in flight.
  uint64_t Expire(int64_t now_ms);
  bool empty() const { return parcels_.empty(); }

  // Returns the unacknowledged batch. If there is none, builds one from the oldest messages, and
  // increments `head->number` for it. The outbox must not be empty.
  const PublishBatch& Batch(PublishHead* head);
  // Drops the current batch and its messages, and returns the number of messages.
  uint64_t PopBatch();

 private:
  uint64_t PopParcel();

  std::deque<std::shared_ptr<const Parcel>> parcels_;
  size_t bytes_ = 0;
  std::optional<PublishBatch> batch_;
  size_t batched_ = 0;  // The number of parcels at the front of parcels_ that are in batch_.
};

// Sends this node's published messages to one node in each other shard. Thread-safe.
class PublishSender {
 public:
  // Create the sender before the node starts. `pubsub` must outlive it.
  PublishSender(const LocalShard& local, pubsub::Pubsub* pubsub);

  Status Start();

 private:
  struct Destination {
    Outbox outbox;
    uint64_t node = 0;  // Batches go to this node for as long as it acknowledges them.
    bool sending = false;
    size_t failures = 0;   // consecutive
    int64_t retry_ms = 0;  // earliest time of the next attempt
  };

  void Pass(std::string_view channel, std::string_view message);
  void NoteState();

  // These methods run on the sender's thread.
  void Tick();
  void Send(const ShardInfo& shard, Destination& target);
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
  std::map<ShardId, Destination> targets_;

  runtime::Service thread_{"kiwi-publish", local_.runtime(), runtime::Phase::kBeforeDrain};
};

// Delivers messages from other shards to this node's clients, and forwards them to the other
// members of this shard. Used only on the transport's thread.
class PublishReceiver {
 public:
  // Create the receiver before the transport starts. `pubsub` must outlive it.
  PublishReceiver(const LocalShard& local, pubsub::Pubsub* pubsub);

 private:
  Status OnBatch(PublishBatch batch);
  // Records the batch's number. Returns false if this batch, or a later one from the same sender,
  // has already arrived.
  bool IsNew(const PublishHead& head);
  void PassOn(const PublishBatch& batch, uint64_t count);

  const LocalShard local_;
  pubsub::Pubsub& pubsub_;
  // The head of the latest batch from each sender, keyed by shard and node.
  std::map<std::pair<ShardId, uint64_t>, PublishHead> last_;
  std::map<Address, int64_t> skipped_until_ms_;  // When to try each unreachable member again.
};

}  // namespace kiwi::shards
