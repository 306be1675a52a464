// CLUSTERSCAN: a walk over the keys of all shards, slot by slot.
//
// Without shards it has the cursors of SCAN. With shards a cursor is "<order>-{<tag>}-<position>", as in
// Valkey. The tag hashes to the slot at which the walk goes on, so the cursor is routed like a key. Each
// shard has its own order of keys. If the slot has moved, the walk begins that slot again.
#pragma once

#include <cstdint>
#include <string_view>

#include "commands/core/command.h"

namespace kiwi::commands {

// Parses the command's arguments and replies. The caller holds all stripes.
void ReplyClusterScan(Context& ctx);

// Reads the number of a slot. Returns false, with the error written, if `text` is none.
bool HashSlotArg(Context& ctx, std::string_view text, uint16_t* slot);

}  // namespace kiwi::commands
