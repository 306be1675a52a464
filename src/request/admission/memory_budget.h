// Counts the bytes that admitted writes may still add to the keyspace.
//
// maxmemory is checked before a write is proposed, because apply must not fail, on any node or in a later
// replay. Writes that are not applied yet count as well: ten writes that fit one by one may together need more
// memory than there is.
#pragma once

#include <atomic>
#include <cstdint>

#include "keyspace/keyspace.h"

namespace kiwi::request {

// Thread-safe.
class MemoryBudget {
 public:
  // A write that adds no more is admitted while maxmemory is not exceeded before it, as in Redis. A
  // larger one must fit.
  static constexpr uint64_t kSmallBytes = 64 << 10;

  explicit MemoryBudget(const keyspace::Keyspace* keyspace) : keyspace_(keyspace) {}

  // limit: maxmemory; 0: there is none. True: the bytes count until they are returned, which is once
  // the write is applied or has failed.
  bool Take(uint64_t limit, uint64_t bytes);
  void Return(uint64_t bytes) { taken_.fetch_sub(bytes, std::memory_order_relaxed); }
  // Returns the bytes that must be freed before Take succeeds, besides those that are about to be; 0: none.
  // UINT64_MAX: the limit itself is too low.
  uint64_t Missing(uint64_t limit, uint64_t bytes) const;
  // Returns true if Take would succeed with no other write under way.
  bool FitsAlone(uint64_t limit, uint64_t bytes) const {
    return MissingBeside(limit, bytes, 0) == 0;
  }
  // Evictions are under way that free so many bytes; Freed, with the same number, once they are applied
  // or have failed. Writes are admitted on them meanwhile.
  void Freeing(uint64_t bytes) { freeing_.fetch_add(bytes, std::memory_order_relaxed); }
  void Freed(uint64_t bytes) { freeing_.fetch_sub(bytes, std::memory_order_relaxed); }
  // Call this several times a second, so that Take need not sum up the keyspace while far below the limit.
  void Measure(uint64_t limit);

 private:
  uint64_t MissingBeside(uint64_t limit, uint64_t bytes, uint64_t taken) const;

  const keyspace::Keyspace* const keyspace_;
  std::atomic<uint64_t> taken_{0};
  std::atomic<uint64_t> freeing_{0};
  // Half of what was free when it was measured, less what was taken since; and for which limit.
  std::atomic<int64_t> spare_{0};
  std::atomic<uint64_t> spare_limit_{0};
};

}  // namespace kiwi::request
