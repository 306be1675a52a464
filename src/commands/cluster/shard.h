// Declares the parts of the SHARD family of commands that other files use.
#pragma once

#include <cstdint>
#include <string_view>

#include "commands/core/command.h"
#include "commands/views/shards_view.h"
#include "keyspace/keyspace.h"
#include "shard/core/directory_change.h"

namespace kiwi::commands {

// This internal command applies its argument, an encoded shard::DirectoryChange.
inline constexpr std::string_view kDirectoryCommand = "_shard-directory";

// Returns null, with the error written, on a node that cannot be part of a shard.
ShardsView* ShardsOf(Context& ctx);
// These write one pair of a map.
void ShardText(Context& ctx, std::string_view name, std::string_view value);
void ShardNumber(Context& ctx, std::string_view name, uint64_t value);

// The caller holds all stripes.
shard::StoredKeys FindStoredKeys(keyspace::Keyspace& keyspace);

}  // namespace kiwi::commands
