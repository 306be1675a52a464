// Measures the data of this node. The callers must hold no stripe, and may wait for each.
#pragma once

#include <cstdint>
#include <vector>

#include "keyspace/keyspace.h"

namespace kiwi::shard {

// Returns the bytes of each slot, including the hidden ones.
std::vector<uint64_t> MeasureSlots(keyspace::Keyspace& keyspace);

// Returns true if this node makes room under maxmemory by evicting keys. A policy for keys with a time to live
// counts only while there are such keys.
bool EvictsKeys(keyspace::Keyspace& keyspace);

}  // namespace kiwi::shard
