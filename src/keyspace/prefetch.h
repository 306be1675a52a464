// Prefetches the memory that lookups of a batch of keys will touch: table, directory, leaf, object,
// and an element of a large collection. Each of these steps runs for all keys before the next one
// starts, so that their cache misses overlap.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <span>
#include <string_view>

#include "keyspace/keyspace.h"

namespace kiwi::keyspace {

class Leaf;
class Object;
class SlotTable;

// May be used only by the applier, or by a thread that holds the keys' stripe locks.
class Prefetch {
 public:
  // Batch size: slightly more than the number of cache misses that the processor can overlap.
  static constexpr size_t kKeysMax = 16;

  // Hashes computed with the keyspace's seed.
  struct Hashes {
    uint64_t key;
    uint64_t element;  // hash of the collection element to look up; 0 for none
  };
  // Computes Hashes::element ahead of time. Any thread may call this, without a lock.
  static uint64_t HashOfElement(const Keyspace& keyspace, std::string_view element);

  explicit Prefetch(Keyspace& keyspace) : keyspace_(keyspace) {}
  bool full() const { return added_ == kKeysMax; }
  // Requires !full().
  void Add(int db, uint16_t slot, const Hashes& hashes);
  // Both views must stay valid until Run.
  void Add(int db, std::string_view key, std::string_view element = {});
  // Prefetches the added keys, and clears the batch.
  void Run();

 private:
  struct Key {
    const SlotTable* table;
    const Leaf* leaf;
    Hashes hashes;
  };
  // Addresses of the keys' object pointers; null for a missing key.
  using Places = std::span<Object* const* const>;

  void RunElements(Places places) const;

  Keyspace& keyspace_;
  size_t added_ = 0;
  size_t count_ = 0;           // used part of keys_, without duplicates
  std::string_view last_key_;  // the key most recently passed to Add as a string
  uint16_t last_slot_ = 0;
  uint64_t last_hash_ = 0;
  std::array<Key, kKeysMax> keys_;
};

}  // namespace kiwi::keyspace
