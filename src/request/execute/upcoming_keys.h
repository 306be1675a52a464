// Collects keys that are about to be looked up, and prefetches them together (keyspace/prefetch.h).
// Separate lookups would each stall on four or more cache misses.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>

#include "keyspace/keyspace.h"
#include "keyspace/prefetch.h"
#include "request/session/requests.h"

namespace kiwi::request {

// The class is not thread-safe.
class UpcomingKeys {
 public:
  // Adds the request's first key. Returns false if args[1] is not a key or the collection is full.
  bool Add(const keyspace::Keyspace& keyspace, int db, const Request& request, commands::Args args);
  // Adds a further element of the key that was added last.
  void AddElement(const keyspace::Keyspace& keyspace, std::string_view element);
  // Prefetches the keys whose stripes are not locked, and empties the collection.
  void Prefetch(keyspace::Keyspace& keyspace);

 private:
  struct Key {
    keyspace::Prefetch::Hashes hashes;
    uint16_t slot;
    int db;
  };

  size_t count_ = 0;
  std::array<Key, 128> keys_;
};

}  // namespace kiwi::request
