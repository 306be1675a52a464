// Brings what a batch of keys is about to touch into the cache, all keys a step at a time: table, directory, leaf,
// object, and an element of a large collection. One key after the other would wait for each of these misses.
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

// Only the applier, which is the one writer, and threads that hold the keys' stripes may add keys and run it.
class Prefetch {
 public:
  // Slightly more than the processor can load at once.
  static constexpr size_t kKeysMax = 16;

  // With the keyspace's seed.
  struct Hashes {
    uint64_t key;
    uint64_t element;  // what will be looked up in the value; 0: nothing
  };
  // Any thread.
  static Hashes HashesOf(const Keyspace& keyspace, std::string_view key, std::string_view element);
  static uint64_t HashOfElement(const Keyspace& keyspace, std::string_view element);

  explicit Prefetch(Keyspace& keyspace) : keyspace_(keyspace) {}
  bool full() const { return added_ == kKeysMax; }
  // Not when it is full.
  void Add(int db, uint16_t slot, const Hashes& hashes);
  // Both texts stay where they are until Run.
  void Add(int db, std::string_view key, std::string_view element = {});
  // For the keys added, which are then forgotten.
  void Run();

 private:
  struct Key {
    const SlotTable* table;
    const Leaf* leaf;
    Hashes hashes;
  };
  // Where the addresses of the keys' objects lie. Null: the key is missing.
  using Places = std::span<Object* const* const>;

  void RunElements(Places places) const;

  Keyspace& keyspace_;
  size_t added_ = 0;
  size_t count_ = 0;           // of keys_: without those that are there already
  std::string_view last_key_;  // of those that were added by their texts
  uint16_t last_slot_ = 0;
  uint64_t last_hash_ = 0;
  std::array<Key, kKeysMax> keys_;
};

}  // namespace kiwi::keyspace
