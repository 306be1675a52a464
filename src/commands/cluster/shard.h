// Declares what the services of a shard need to know of the SHARD family of commands.
#pragma once

#include <string_view>

#include "keyspace/keyspace.h"
#include "shard/core/directory_change.h"

namespace kiwi::commands {

// This internal command applies its argument, an encoded shard::DirectoryChange.
inline constexpr std::string_view kDirectoryCommand = "_shard-directory";

// The caller holds all stripes.
shard::StoredKeys FindStoredKeys(keyspace::Keyspace& keyspace);

}  // namespace kiwi::commands
