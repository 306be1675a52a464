// CLUSTER SLOT-STATS: the keys, the memory and the traffic of each slot that this shard owns.
#pragma once

#include "commands/core/command.h"

namespace kiwi::commands {

// Parses the command's arguments and replies. Holds one stripe at a time, so the figures are not those
// of one moment.
void ReplySlotStats(Context& ctx);

}  // namespace kiwi::commands
