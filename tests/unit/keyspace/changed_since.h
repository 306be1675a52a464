#pragma once

#include <cstdint>
#include <string_view>

#include "keyspace/keyspace.h"
#include "keyspace/watch.h"

namespace kiwi::keyspace {

// FindChanged for a single key.
inline bool ChangedSince(const Db& db, std::string_view key, uint64_t since) {
  CheckedKey checked{.db = db.index(), .key = HashedKey::Of(key, db.keyspace().hash_seed())};
  FindChanged(db.keyspace(), since, {&checked, 1});
  return checked.changed;
}

}  // namespace kiwi::keyspace
