// Stores a shard's state (cluster/shards/core/state.h) in a metadata item.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "base/function_ref.h"
#include "base/status.h"
#include "cluster/shards/core/generation.h"
#include "cluster/shards/core/state.h"
#include "commands/core/command.h"
#include "commands/shared_state.h"
#include "keyspace/metadata.h"

namespace kiwi::commands {

// This internal command applies its argument, an encoded shards::DirectoryChange.
inline constexpr std::string_view kDirectoryCommand = "_shard-directory";

// Returns the stored state, or an empty one in a cluster without shards. The caller must hold at
// least one stripe lock.
shards::ShardState LoadShardState(const keyspace::Metadata& metadata);
// Stores `state`, and the per-slot states derived from it, as of the entry at `log_index`. The
// caller must hold every stripe's lock in exclusive mode.
void StoreShardState(keyspace::Keyspace& keyspace, const shards::ShardState& state,
                     uint64_t log_index);

// Implements an internal command: calls `change`, stores the state if it succeeds, and replies.
// `change` must be deterministic.
void ChangeShardState(Context& ctx, FunctionRef<Status(shards::ShardState&)> change);

// Returns the command that gives a bootstrapped or recovered shard its state. Log it after the
// commands that install the ACL users.
std::vector<std::string> MakeGenerationCommand(const shards::GenerationStart& start);

}  // namespace kiwi::commands
