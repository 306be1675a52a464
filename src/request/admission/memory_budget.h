// Counts the bytes that admitted writes may still add to the keyspace.
//
// maxmemory is checked before a write is proposed, because apply must not fail, on any node or in a
// later replay. Writes that are not applied yet count as well: ten writes that fit one by one may
// together need more memory than there is.
#pragma once

#include <atomic>
#include <cstdint>

#include "keyspace/keyspace.h"

namespace kiwi::request {

// The class is thread-safe. All sizes are in bytes.
class MemoryBudget {
 public:
  explicit MemoryBudget(const keyspace::Keyspace* keyspace) : keyspace_(keyspace) {}

  // Reserves `bytes`, or returns false if they do not fit. `limit` is maxmemory, or 0 for no limit.
  // After a success, the caller must call Return once the write is applied or has failed.
  bool Take(uint64_t limit, uint64_t bytes);
  void Return(uint64_t bytes) { taken_.fetch_sub(bytes, std::memory_order_relaxed); }
  // Returns how many bytes must be freed, beyond the pending evictions, before Take succeeds.
  // Returns UINT64_MAX if `bytes` alone exceeds the limit.
  uint64_t Missing(uint64_t limit, uint64_t bytes) const;
  // Returns true if Take would succeed with no other write in flight.
  bool FitsAlone(uint64_t limit, uint64_t bytes) const {
    return MissingBeside(limit, bytes, 0) == 0;
  }
  // Freeing announces evictions that will free `bytes`, so that writes can already use that memory.
  // Call Freed with the same number once the evictions are applied or have failed.
  void Freeing(uint64_t bytes) { freeing_.fetch_add(bytes, std::memory_order_relaxed); }
  void Freed(uint64_t bytes) { freeing_.fetch_sub(bytes, std::memory_order_relaxed); }
  // Call this several times a second, so that Take need not sum up the keyspace while far below the
  // limit.
  void Measure(uint64_t limit);

 private:
  uint64_t MissingBeside(uint64_t limit, uint64_t bytes, uint64_t taken) const;

  const keyspace::Keyspace* const keyspace_;
  std::atomic<uint64_t> taken_{0};
  std::atomic<uint64_t> freeing_{0};
  // Half of the memory that Measure found free, minus the bytes taken since. Valid only for the
  // limit in spare_limit_.
  std::atomic<int64_t> spare_{0};
  std::atomic<uint64_t> spare_limit_{0};
};

}  // namespace kiwi::request
