// What makes kiwi-server-next a build one feature level ahead of kiwi-server: the level, and a command
// that the other does not know. See upgrade_test.py.
#include "commands/core/command.h"
#include "commands/core/feature_level.h"
#include "keyspace/types/string_value.h"

namespace kiwi::commands {
namespace {

void NextSet(Context& ctx) {
  keyspace::StringSet(ctx.db, ctx.args[1], ctx.args[2], keyspace::kNoExpiry);
  ctx.reply.Ok();
}

constexpr CommandSpec kNextBuildCommands[] = {
    {.name = "nextset",
     .handler = NextSet,
     .arity = 3,
     .flags = kWrite | kFast,
     .keys = {1, 1, 1},
     .group = Group::kString,
     .categories = kCatString,
     .since = "7.0.0",
     .complexity = "O(1)",
     .summary = "Stores a string, in the next version only.",
     .key_flags = kKeyOW | kKeyUpdate,
     .feature_level = 2},
};

}  // namespace

uint64_t SupportedFeatureLevel() { return 2; }
std::span<const CommandSpec> NextBuildCommands() { return kNextBuildCommands; }

}  // namespace kiwi::commands
