// ACL users, function libraries and the replicated settings are the shared state of a deployment. The first
// shard holds it, and each other shard's log holds a copy.
#pragma once

#include <cstdint>

#include "keyspace/records.h"

namespace kiwi::commands {

// Returns the version of the shared state that a shard has. It never falls. It is at least 1 on the first
// shard, and 0 on a shard that has no copy yet or in a cluster without shards. The caller holds a stripe.
uint64_t SharedVersion(const keyspace::Records& records);

}  // namespace kiwi::commands
