#include "shard/publish/outbox.h"

#include <utility>

#include "base/fields.h"

namespace kiwi::shard {
namespace {

size_t MemoryOf(const Parcel& parcel) { return 2 * sizeof parcel + parcel.bytes.size(); }

}  // namespace

bool Outbox::Add(std::shared_ptr<const Parcel> parcel) {
  if (bytes_ >= kBytesMax) return false;
  bytes_ += MemoryOf(*parcel);
  parcels_.push_back(std::move(parcel));
  return true;
}

uint64_t Outbox::Expire(int64_t now_ms) {
  uint64_t dropped = 0;
  // A sent batch may have arrived, so drop it whole instead of rebatching its messages.
  while (!empty() && now_ms - parcels_.front()->born_ms > kAgeMsMax)
    dropped += batch_ != nullptr ? PopBatch() : PopParcel();
  return dropped;
}

std::shared_ptr<const std::string> Outbox::Batch(PublishHead* head) {
  if (batch_ != nullptr) return batch_;
  ++head->number;
  std::string bytes = Encode(*head);
  while (batched_ < parcels_.size() && bytes.size() < kPublishBatchBytes)
    bytes += parcels_[batched_++]->bytes;
  return batch_ = std::make_shared<const std::string>(std::move(bytes));
}

uint64_t Outbox::PopBatch() {
  batch_.reset();
  uint64_t count = 0;
  for (; batched_ > 0; --batched_) count += PopParcel();
  return count;
}

uint64_t Outbox::PopParcel() {
  const uint64_t count = parcels_.front()->count;
  bytes_ -= MemoryOf(*parcels_.front());
  parcels_.pop_front();
  return count;
}

}  // namespace kiwi::shard
