// Identifies the shard that accepts changes to the shared state (commands/shared_state.h).
#pragma once

#include "keyspace/metadata.h"

namespace kiwi::commands {

// Returns true if `metadata` belongs to shard 1, and false in an unsharded cluster. Thread-safe.
bool IsFirstShard(const keyspace::Metadata& metadata);

}  // namespace kiwi::commands
