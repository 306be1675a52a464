// Keeps a shard's state (shard/core/state.h) in a record of the keyspace.
#pragma once

#include <cstdint>
#include <string_view>

#include "base/function_ref.h"
#include "base/status.h"
#include "commands/core/command.h"
#include "keyspace/records.h"
#include "shard/core/state.h"

namespace kiwi::commands {

inline constexpr std::string_view kShardRecord = "shard:state";
// This internal command applies its argument, an encoded shard::DirectoryChange.
inline constexpr std::string_view kDirectoryCommand = "_shard-directory";

// The flags of the internal commands that change the ShardState.
inline constexpr uint32_t kShardWriteFlags = kWrite | kInternal | kAllStripes;

// Returns the stored state, or an empty one in a cluster without shards. The caller holds a stripe.
shard::ShardState LoadShardState(const keyspace::Records& records);
// Stores the state, and the slot states that follow from it, for the entry at `log_index`. The caller
// holds all stripes exclusively.
void StoreShardState(keyspace::Keyspace& keyspace, const shard::ShardState& state,
                     uint64_t log_index);

// Implements an internal command: calls `change`, stores the state if it succeeds, and replies. `change`
// must be deterministic.
void ChangeShardState(Context& ctx, FunctionRef<Status(shard::ShardState&)> change);

// Replies with OK, with TRYAGAIN for kBusy, or with ERR.
void ReplyShardStatus(protocol::ReplyWriter& reply, const Status& status);

}  // namespace kiwi::commands
