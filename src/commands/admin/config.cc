// CONFIG: the configuration of the running server.
#include <algorithm>
#include <string>
#include <unordered_set>
#include <utility>
#include <vector>

#include "base/glob.h"
#include "base/hash.h"
#include "base/text.h"
#include "commands/core/args.h"
#include "commands/core/redact.h"
#include "commands/core/spec.h"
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

constexpr uint32_t kConfigFlags = kAdmin | kNoScript | kLoading | kStale;
constexpr std::string_view kPerOption =
    "O(N) when N is the number of configuration parameters provided";

constexpr CommandSpec kConfigSubcommands[] = {
    Spec("get", ConfigGet, -3, kConfigFlags, kNoKeys,
         {"parameter...", "2.0.0", kPerOption, "Answers options with their values."}),
    Help("5.0.0"),
    Spec("resetstat", ResetStat, 2, kConfigFlags, kNoKeys,
         {"", "2.0.0", "O(1)", "Lets the counters of INFO begin anew."},
         {.tips = kTipsForAllNodes}),
    Spec("rewrite", Rewrite, 2, kConfigFlags, kNoKeys,
         {"", "2.8.0", "O(1)", "Writes the options as they are into the configuration file."},
         {.tips = kTipsForAllNodes}),
    Spec("set", Set, -4, kConfigFlags, kNoKeys,
         {"(parameter value)...", "2.0.0", kPerOption, "Changes options of the running server."},
         {.tips = kTipsForAllNodes, .redact = redact::ConfigSet}),
};

constexpr CommandSpec kConfigCommands[] = {
    Container("config", kConfigSubcommands, "2.0.0",
              "Shows and changes the configuration of the server."),
};

}  // namespace

Family ConfigCommands() { return {Group::kServer, kConfigCommands}; }

}  // namespace kiwi::commands
