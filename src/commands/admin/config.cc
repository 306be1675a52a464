// CONFIG: the configuration of the running server.
#include <algorithm>
#include <string>
#include <unordered_set>
#include <utility>
#include <vector>

#include "base/glob.h"
#include "base/string_hash.h"
#include "base/text.h"
#include "commands/core/args.h"
#include "commands/core/command.h"
#include "commands/core/help.h"
#include "commands/core/redact.h"
#include "commands/views/server_view.h"

namespace kiwi::commands {
namespace {

// Names are looked up; only patterns are tried on every option.
// Only for those who know its name, as in Redis.
constexpr std::string_view kHidden = "key-load-delay";

void ConfigGet(Context& ctx) {
  std::unordered_set<std::string, StringHash> names;
  std::unordered_set<std::string_view, StringHash> patterns;
  for (const std::string_view arg : ctx.args.subspan(2)) {
    if (GlobIsLiteral(arg)) {
      names.insert(AsciiLower(arg));
    } else {
      patterns.insert(arg);
    }
  }
  std::vector<NameValue> options = ctx.server->config->List();
  std::erase_if(options, [&](const NameValue& option) {
    if (names.contains(option.first)) return false;
    return option.first == kHidden ||
           std::none_of(patterns.begin(), patterns.end(), [&](std::string_view pattern) {
             return GlobMatch(pattern, option.first, true);
           });
  });
  std::ranges::sort(options);
  ctx.reply.Map(options.size());
  for (const auto& [name, value] : options) {
    ctx.reply.Bulk(name);
    ctx.reply.Bulk(value);
  }
}

std::string SetFailed(std::string_view name, std::string_view reason) {
  return "ERR CONFIG SET failed (possibly related to argument '" + std::string(UpToNul(name)) +
         "') - " + std::string(reason);
}

void Set(Context& ctx) {
  if (ctx.args.size() % 2 != 0) return ctx.reply.Error(kSyntaxError);
  std::vector<std::pair<std::string_view, std::string_view>> options;
  for (size_t i = 2; i < ctx.args.size(); i += 2) {
    options.emplace_back(ctx.args[i], ctx.args[i + 1]);
  }
  const std::optional<ConfigSetError> error = ctx.server->config->Set(options);
  if (!error) return ctx.reply.Ok();
  if (error->unknown) {
    return ctx.reply.Error("ERR Unknown option or number of arguments for CONFIG SET - '" +
                           std::string(UpToNul(error->name)) + "'");
  }
  ctx.reply.Error(SetFailed(error->name, error->reason));
}

void ResetStat(Context& ctx) {
  ctx.server->diagnostics->ResetStats();
  ctx.reply.Ok();
}

void Rewrite(Context& ctx) {
  const Status status = ctx.server->config->Rewrite();
  if (status.ok()) return ctx.reply.Ok();
  if (status.code() == StatusCode::kNotFound) {
    return ctx.reply.Error("ERR The server is running without a config file");
  }
  ctx.reply.Error("ERR Rewriting config file: " + std::string(status.message()));
}

void ConfigHelp(Context& ctx) {
  static constexpr std::string_view kLines[] = {
      "GET <pattern> [<pattern> ...]",
      "    Return the options whose names match a pattern, with their values.",
      "SET <option> <value> [<option> <value> ...]",
      "    Change options. If one is refused, none is changed.",
      "RESETSTAT",
      "    Reset the counters of INFO.",
      "REWRITE",
      "    Write the current values into the configuration file.",
  };
  ReplyHelp(ctx, "CONFIG", kLines);
}

constexpr uint32_t kConfigFlags = kAdmin | kNoScript | kLoading | kStale;
constexpr std::string_view kPerOption =
    "O(N) when N is the number of configuration parameters provided";

constexpr CommandSpec kConfigSubcommands[] = {
    {.name = "get",
     .handler = ConfigGet,
     .arity = -3,
     .flags = kConfigFlags,
     .group = Group::kServer,
     .since = "2.0.0",
     .complexity = kPerOption,
     .summary = "Answers options with their values."},
    {.name = "help",
     .handler = ConfigHelp,
     .arity = 2,
     .flags = kLoading | kStale,
     .group = Group::kServer,
     .since = "5.0.0",
     .complexity = "O(1)",
     .summary = kHelpSummary},
    {.name = "resetstat",
     .handler = ResetStat,
     .arity = 2,
     .flags = kConfigFlags,
     .group = Group::kServer,
     .since = "2.0.0",
     .complexity = "O(1)",
     .summary = "Lets the counters of INFO begin anew.",
     .tips = kTipsForAllNodes},
    {.name = "rewrite",
     .handler = Rewrite,
     .arity = 2,
     .flags = kConfigFlags,
     .group = Group::kServer,
     .since = "2.8.0",
     .complexity = "O(1)",
     .summary = "Writes the options as they are into the configuration file.",
     .tips = kTipsForAllNodes},
    {.name = "set",
     .handler = Set,
     .arity = -4,
     .flags = kConfigFlags,
     .group = Group::kServer,
     .since = "2.0.0",
     .complexity = kPerOption,
     .summary = "Changes options of the running server.",
     .tips = kTipsForAllNodes,
     .redact = redact::ConfigSet},
};

constexpr CommandSpec kConfigCommands[] = {
    {.name = "config",
     .arity = -2,
     .group = Group::kServer,
     .since = "2.0.0",
     .complexity = "Depends on subcommand.",
     .summary = "Shows and changes the configuration of the server.",
     .subcommands = kConfigSubcommands},
};

}  // namespace

std::span<const CommandSpec> ConfigCommands() { return kConfigCommands; }

}  // namespace kiwi::commands
