// Keys that are about to be found. One after the other, they would wait for four or more cache misses each; together
// they are prefetched (keyspace/prefetch.h).
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>

#include "keyspace/keyspace.h"
#include "keyspace/prefetch.h"
#include "request/session/requests.h"

namespace kiwi::request {

// One thread at a time. A net loop has one for the requests of different clients.
class UpcomingKeys {
 public:
  // Adds the request's first key. Returns false if it has none there, or if there are too many already.
  bool Add(const keyspace::Keyspace& keyspace, int db, const Request& request, commands::Args args);
  // Adds a further element of the key that was added last.
  void AddElement(const keyspace::Keyspace& keyspace, std::string_view element);
  // Prefetches them unless their stripes are locked, and forgets them.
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
