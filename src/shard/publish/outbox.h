#pragma once

#include <cstddef>
#include <cstdint>
#include <deque>
#include <memory>
#include <string>

#include "shard/publish/batch.h"

namespace kiwi::shard {

// Messages that were published at about the same time. Shared by all outboxes.
struct Parcel {
  std::string bytes;  // encoded as in a batch
  uint64_t count = 0;
  int64_t born_ms = 0;
};

class Outbox {
 public:
  // An outbox takes nothing more once it holds this much.
  static constexpr size_t kBytesMax = size_t{16} << 20;
  // Older messages are dropped, so that a shard that returns gets no stale ones.
  static constexpr int64_t kAgeMsMax = 10'000;

  // Returns false if the outbox is full.
  bool Add(std::shared_ptr<const Parcel> parcel);
  // Drops the messages that are too old, and returns their number. No batch may be in flight.
  uint64_t Expire(int64_t now_ms);
  bool empty() const { return parcels_.empty(); }

  // Returns the unconfirmed batch. If there is none, builds one from the oldest messages, and
  // increments `head->number` for it. The outbox must not be empty.
  std::shared_ptr<const std::string> Batch(PublishHead* head);
  // Forgets the batch and its messages, and returns their number.
  uint64_t PopBatch();

 private:
  uint64_t PopParcel();

  std::deque<std::shared_ptr<const Parcel>> parcels_;
  size_t bytes_ = 0;
  std::shared_ptr<const std::string> batch_;
  size_t batched_ = 0;  // leading parcels that are in batch_
};

}  // namespace kiwi::shard
