// Relays published messages to the other shards (README.md).
//
// The request of Method::kPublish is a PublishHead, followed by the messages. Each is a channel and
// a text, both length-prefixed.
#pragma once

#include <cstddef>
#include <cstdint>
#include <tuple>

#include "shard/core/slots.h"

namespace kiwi::shard {

struct PublishHead {
  // These three identify the publishing process. `run` is random.
  ShardId shard = kNoShard;
  uint64_t node = 0;
  uint64_t run = 0;
  // Increases with each batch of the run. A repeated batch keeps its number.
  uint64_t number = 0;
  bool passed_on = false;  // A member of the receiver's own shard has sent the batch.

  static auto Fields(auto& h) { return std::tie(h.shard, h.node, h.run, h.number, h.passed_on); }
};

// A batch takes no further message once it has this size. The transport's thread delivers it
// without a break.
inline constexpr size_t kPublishBatchBytes = 64 << 10;

// Returns how long a node may take to confirm a batch of this size.
constexpr int64_t PublishTimeoutMs(size_t bytes) {
  return 1000 + static_cast<int64_t>(bytes / 10'000);
}

}  // namespace kiwi::shard
