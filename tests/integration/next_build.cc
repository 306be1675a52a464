// What makes kiwi-server-next a build one feature level ahead of kiwi-server: the level, and a
// command that the other does not know. See upgrade_test.py.
#include "commands/core/feature_level.h"
#include "commands/core/spec.h"
#include "keyspace/feature_level.h"
#include "keyspace/types/string_value.h"

namespace kiwi::commands {
namespace {

constexpr uint64_t kNextLevel = keyspace::kNewestFeatureLevel + 1;

void NextSet(Context& ctx) {
  keyspace::StringSet(ctx.db, ctx.args[1], ctx.args[2], keyspace::kNoExpiry);
  ctx.reply.Ok();
}

constexpr CommandSpec kNextBuildCommands[] = {
    Spec("nextset", NextSet, 3, kWrite | kFast, OneKey(kKeyOW | kKeyUpdate),
         {"", "7.0.0", "O(1)", "Stores a string, in the next version only."},
         {.feature_level = kNextLevel}),
};

}  // namespace

uint64_t SupportedFeatureLevel() { return kNextLevel; }
Family NextBuildCommands() { return {Group::kString, kNextBuildCommands}; }

}  // namespace kiwi::commands
