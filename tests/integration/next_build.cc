// This file puts kiwi-server-next one feature level ahead of kiwi-server. It defines the level, a
// command that needs it, and a command whose result depends on it. See tests/testing/upgrades.py.
#include <string>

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

void AppendLevel(Context& ctx) {
  keyspace::StringAppend(ctx.db, ctx.args[1], std::to_string(ctx.db.access().feature_level));
  ctx.reply.Ok();
}

constexpr CommandSpec kNextBuildCommands[] = {
    Spec("nextset", NextSet, 3, kWrite | kFast, OneKey(kKeyOW | kKeyUpdate),
         {"", "7.0.0", "O(1)", "Stores a string, in the next version only."},
         {.feature_level = kNextLevel}),
    Spec("appendlevel", AppendLevel, 2, kWrite | kFast, OneKey(kKeyRW | kKeyUpdate),
         {"", "7.0.0", "O(1)", "Appends the feature level of its entry to a string."}),
};

}  // namespace

uint64_t SupportedFeatureLevel() { return kNextLevel; }
Family NextBuildCommands() { return {Group::kString, kNextBuildCommands}; }

}  // namespace kiwi::commands
