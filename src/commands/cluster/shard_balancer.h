// Handles the subcommands of SHARD that concern health and balancing. shard.cc has their specs.
#pragma once

#include "commands/core/command.h"

namespace kiwi::commands {

void ShardBalancer(Context& ctx);
void ShardHealth(Context& ctx);
void ShardPlan(Context& ctx);
void ShardSpare(Context& ctx);

}  // namespace kiwi::commands
