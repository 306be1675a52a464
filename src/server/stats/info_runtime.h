// Builds INFO's Runtime section from the rows of runtime_stats.h and details that have no metric.
#pragma once

#include "commands/views/info_stats.h"
#include "server/components.h"

namespace kiwi::server {

// Appends to `stats->runtime`. Any thread may call it.
void CollectRuntimeInfo(Components& parts, commands::InfoStats* stats);

}  // namespace kiwi::server
