#include "commands/admin/settings.h"

#include "base/numbers.h"
#include "commands/cluster/shared_state.h"
#include "commands/core/args.h"
#include "commands/core/spec.h"

namespace kiwi::commands {
namespace {

using keyspace::KeyspaceOptions;
using keyspace::Setting;

void ChangeSettings(Context& ctx) {
  KeyspaceOptions wanted = ctx.keyspace.options();
  wanted.settled = true;
  if (ctx.args.size() % 2 == 0) return ctx.reply.Error(kSyntaxError);
  for (size_t i = 1; i < ctx.args.size(); i += 2) {
    const Setting* const setting = keyspace::FindSetting(ctx.args[i]);
    if (setting == nullptr) {
      return ctx.reply.Error("ERR unknown setting '" + std::string(UpToNul(ctx.args[i])) + "'");
    }
    if (!IntArg(ctx, ctx.args[i + 1], &(wanted.*setting->value))) return;
  }
  const Status changed = ctx.keyspace.ChangeSettings(wanted);
  if (!changed.ok()) return ctx.reply.Error("ERR " + std::string(changed.message()));
  ctx.reply.Ok();
}

void Config(Context& ctx) { ChangeSharedState(ctx, ChangeSettings); }

void FirstConfig(Context& ctx) {
  if (ctx.keyspace.options().settled) return ctx.reply.Ok();
  Config(ctx);
}

constexpr uint32_t kFlags = kWrite | kInternal | kAllStripes;

constexpr CommandSpec kSettingCommands[] = {
    Spec(kConfigCommand, Config, -1, kFlags, kNoKeys,
         {"", "7.0.0", "O(N) where N is the number of settings",
          "Changes settings that are equal on all nodes."}),
    Spec(kFirstConfigCommand, FirstConfig, -1, kFlags, kNoKeys,
         {"", "7.0.0", "O(N) where N is the number of settings",
          "Gives a new cluster the settings of its first leader."}),
};

}  // namespace

std::vector<std::string> MakeConfigCommand(std::string_view name, const KeyspaceOptions& present,
                                           const KeyspaceOptions& wanted) {
  std::vector<std::string> args = {std::string(name)};
  for (const Setting& setting : keyspace::kSettings) {
    if (present.*setting.value == wanted.*setting.value) continue;
    args.emplace_back(setting.name);
    args.push_back(std::to_string(wanted.*setting.value));
  }
  return args;
}

Family SettingCommands() { return {Group::kServer, kSettingCommands}; }

}  // namespace kiwi::commands
