// Counts the keys for the metrics, which must not wait for the keyspace.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>

#include "keyspace/keyspace.h"

namespace kiwi::server {

// The class is thread-safe.
class KeyCounter {
 public:
  // Returns the keys of all databases in the slots that are served. A locked stripe counts as it did the last time.
  uint64_t Count(keyspace::Keyspace& keyspace) const {
    uint64_t total = 0;
    for (int stripe = 0; stripe < keyspace::kStripeCount; ++stripe) {
      std::atomic<uint64_t>& count = counts_[static_cast<size_t>(stripe)];
      const keyspace::StripeLock lock(keyspace, keyspace::StripeSet::Of(stripe),
                                      keyspace::LockMode::kShared, MayBlock::kNo);
      if (lock.held()) count = keyspace.CountKeys(stripe, /*expiring=*/false);
      total += count;
    }
    return total;
  }

 private:
  mutable std::array<std::atomic<uint64_t>, keyspace::kStripeCount> counts_{};
};

}  // namespace kiwi::server
