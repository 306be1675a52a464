#pragma once

#include <cstdint>
#include <vector>

#include "keyspace/keyspace.h"

namespace kiwi::shard {

// Returns the bytes of each slot, including the hidden ones. The caller must hold no stripe; the
// call waits for each.
std::vector<uint64_t> MeasureSlots(keyspace::Keyspace& keyspace);

// Estimates from a sample which fraction of the served bytes maxmemory-policy may evict. Returns 0
// without maxmemory. Locks stripes like MeasureSlots.
double EvictableShare(keyspace::Keyspace& keyspace);

}  // namespace kiwi::shard
