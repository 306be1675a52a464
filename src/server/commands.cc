// The commands that concern the server as a whole: CONFIG, SHUTDOWN, TIME, MODULE and LOLWUT.

#include <algorithm>
#include <string>
#include <unordered_set>
#include <utility>
#include <vector>

#include "base/build.h"
#include "base/glob.h"
#include "base/hash.h"
#include "base/metrics/report.h"
#include "base/text.h"
#include "commands/core/args.h"
#include "commands/core/modules.h"
#include "commands/core/redact.h"
#include "commands/core/server_view.h"
#include "commands/core/session_view.h"
#include "commands/core/spec.h"
#include "commands/first_shard.h"
#include "config/config.h"
#include "config/table.h"
#include "engine/engine.h"
#include "engine/thread_state.h"
#include "keyspace/slot_states.h"
#include "server/components.h"
#include "storage/fs/filesystem.h"

namespace kiwi::commands {
namespace {

// Lets the pool start a replacement worker while this one waits for a configuration change. Such
// changes run one at a time, and in a sharded cluster the change in progress may wait a long time
// for shard 1.
std::optional<scheduler::WorkerPool::LongWait> LongWaitIfSharded(Context& ctx) {
  if (!ctx.keyspace.slots().sharded() || engine::ThreadMayBlock() == MayBlock::kNo)
    return std::nullopt;
  return std::optional<scheduler::WorkerPool::LongWait>(std::in_place);
}

// CONFIG GET shows a test-only option only if it is named exactly, and never for a pattern. Redis
// treats its hidden options in the same way.
bool IsTestOnlyOption(std::string_view name) {
  return std::ranges::any_of(config::Options(), [name](const config::OptionSpec& row) {
    return row.Has(config::kTestOnly) && row.shown_name() == name;
  });
}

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
  auto options = ctx.server->config->List();
  std::erase_if(options, [&](const auto& option) {
    if (names.contains(option.first)) return false;
    const bool matches = std::ranges::any_of(
        patterns, [&](std::string_view pattern) { return GlobMatch(pattern, option.first, true); });
    return !matches || IsTestOnlyOption(option.first);
  });
  std::ranges::sort(options);
  ctx.reply.Map(options.size());
  for (const auto& [name, value] : options) {
    ctx.reply.Bulk(name);
    // As in Redis, dir is absolute, because backup scripts have another working directory.
    ctx.reply.Bulk(name == "dir" ? storage::AbsolutePath(value) : value);
  }
}

std::string SetFailed(std::string_view name, std::string_view reason) {
  return "ERR CONFIG SET failed (possibly related to argument '" + std::string(UpToNul(name)) +
         "') - " + std::string(reason);
}

// The limits of the databases protect them from each other, so only a user of all databases may
// change them.
void FindConfiguredDatabases(Args args, std::vector<int>* positions) {
  for (size_t i = 2; i < args.size(); i += 2) {
    const std::optional<size_t> option = config::FindOption(args[i]);
    if (option && config::Options()[*option].type == config::OptionType::kDatabaseSizes)
      positions->push_back(kUnnamedKeys);
  }
}

void ConfigSet(Context& ctx) {
  if (ctx.args.size() % 2 != 0) return ctx.reply.Error(kSyntaxError);
  std::vector<std::pair<std::string_view, std::string_view>> options;
  for (size_t i = 2; i < ctx.args.size(); i += 2) {
    options.emplace_back(ctx.args[i], ctx.args[i + 1]);
  }
  const auto wait = LongWaitIfSharded(ctx);
  const auto error = ctx.server->config->Set(options, engine::ThreadMayBlock());
  if (!error) return ctx.reply.Ok();
  if (error->unknown) {
    return ctx.reply.Error("ERR Unknown option or number of arguments for CONFIG SET - '" +
                           std::string(UpToNul(error->name)) + "'");
  }
  ctx.reply.Error(SetFailed(error->name, error->reason));
}

void ResetStat(Context& ctx) {
  ctx.server->counters->Reset();
  ctx.server->statistics->Reset();
  ctx.reply.Ok();
}

Status RewriteFile(Context& ctx) {
  // Refuse while holding stripe locks: the rewrite may wait for another thread that needs those
  // locks, which would deadlock.
  if (engine::HoldsStripes()) {
    return {StatusCode::kFailedPrecondition, "not allowed inside a transaction"};
  }
  const auto wait = LongWaitIfSharded(ctx);
  config::Config& config = *ctx.server->config;
  KIWI_RETURN_IF_ERROR(config.Rewrite());
  acl::ConfiguredUsers& users = *ctx.server->configured_users;
  const bool wrote_users = config.GetText("aclfile").empty();
  if (wrote_users) users.NoteFilesInForce();
  // Only the configuration files of the first shard define users.
  if (ctx.keyspace.slots().sharded() && !commands::IsFirstShard(ctx.keyspace.metadata())) return {};
  return wrote_users ? users.RecordSavedFile(ctx, /*has_record=*/true)
                     : users.RecordSavedPassword(ctx);
}

void Rewrite(Context& ctx) {
  const Status status = RewriteFile(ctx);
  if (status.ok()) return ctx.reply.Ok();
  if (status.code() == StatusCode::kNotFound) {
    return ctx.reply.Error("ERR The server is running without a config file");
  }
  ctx.reply.Error("ERR Rewriting config file: " + std::string(status.message()));
}

constexpr Flags kConfigFlags = kAdmin | kNoScript | kLoading | kStale;
constexpr std::string_view kPerOption =
    "O(N) when N is the number of configuration parameters provided";

constexpr CommandSpec kConfigSubcommands[] = {
    Spec("get", ConfigGet, -3, kConfigFlags, kNoKeys,
         {"parameter...", "2.0.0", kPerOption, "Returns the values of configuration options."},
         {.special = Special::kConfigGet, .audited = {2, -1, 1}}),
    Help("5.0.0"),
    Spec("resetstat", ResetStat, 2, kConfigFlags, kNoKeys,
         {"", "2.0.0", "O(1)", "Resets the counters that INFO reports."},
         {.tips = kTipsForAllNodes}),
    Spec("rewrite", Rewrite, 2, kConfigFlags, kNoKeys,
         {"", "2.8.0", "O(1)", "Writes the current options to the configuration file."},
         {.tips = kTipsForAllNodes}),
    Spec("set", ConfigSet, -4, kConfigFlags, kNoKeys,
         {"(parameter value)...", "2.0.0", kPerOption, "Changes options of the running server."},
         {.tips = kTipsForAllNodes,
          .special = Special::kConfigSet,
          .redact = redact::ConfigSet,
          .audited = {2, -1, 2},
          .find_databases = FindConfiguredDatabases}),
};

void Time(Context& ctx) {
  const int64_t now_us = ctx.server->path->node.running_clock().UnixUs();
  ctx.reply.Array(2);
  ctx.reply.BulkInteger(now_us / 1'000'000);
  ctx.reply.BulkInteger(now_us % 1'000'000);
}

void Lolwut(Context& ctx) {
  ctx.reply.Verbatim(
      "A kiwi lays an egg of a fifth of its own weight, and it hatches.\n"
      "Redis ver. " +
      std::string(kRedisVersion) + "\n");
}

void ModuleList(Context& ctx) { ReplyModules(ctx.reply); }

void RefuseModule(Context& ctx) {
  ctx.reply.Error("ERR Kiwi cannot load modules written for Redis");
}

void Shutdown(Context& ctx) {
  const Args options = ctx.args.subspan(1);
  const auto count = [options](std::string_view name) {
    return std::ranges::count_if(
        options, [name](std::string_view arg) { return EqualsIgnoreCase(arg, name); });
  };
  // SHUTDOWN ABORT always fails. Kiwi's shutdown never waits for replicas, so there is never a
  // pending shutdown to abort.
  if (options.size() == 1 && count("abort") == 1)
    return ctx.reply.Error("ERR No shutdown in progress.");
  const auto save = count("save");
  const auto nosave = count("nosave");
  const auto now = count("now");
  const auto force = count("force");
  if (save + nosave + now + force != std::ssize(options) || (save > 0 && nosave > 0))
    return ctx.reply.Error(kSyntaxError);

  server::Components& parts = *ctx.server->components;
  backup::RdbSaver& saver = ctx.server->backups->saver;
  const bool may_save = nosave == 0 && !parts.client_gate.loading();  // As in Redis.
  Status saved;
  if (may_save && (save > 0 || saver.has_save_points())) {
    const scheduler::WorkerPool::LongWait wait;
    saved = saver.Save();
  }
  if (!saved.ok() && force == 0) {
    return ctx.reply.Error("ERR Errors trying to SHUTDOWN. Check logs. " +
                           std::string(saved.message()));
  }
  saver.SkipSaveAtSignal();
  parts.hooks.request_shutdown(/*hurried=*/nosave > 0 || now > 0);
  ctx.session->CloseAfterReply();  // As in Redis, a successful SHUTDOWN sends no reply.
}

constexpr Flags kOperator = kAdmin | kNoScript;
constexpr Flags kLoadsModule = kOperator | kNoAsyncLoading;

constexpr CommandSpec kModuleSubcommands[] = {
    Help("5.0.0"),
    Spec("list", ModuleList, 2, kAdmin | kNoScript, kNoKeys,
         {"", "4.0.0", "O(1)", "Lists the modules of Redis whose commands are built in."},
         {.tips = "nondeterministic_output_order"}),
    Spec("load", RefuseModule, -3, kLoadsModule, kNoKeys,
         {"path [arg...]", "4.0.0", "O(1)", "Refused: Kiwi loads no modules."}),
    Spec("loadex", RefuseModule, -3, kLoadsModule, kNoKeys,
         {"path [arg...]", "7.0.0", "O(1)", "Refused: Kiwi loads no modules."}),
    Spec("unload", RefuseModule, 3, kLoadsModule, kNoKeys,
         {"name", "4.0.0", "O(1)", "Refused: Kiwi loads no modules."}),
};

constexpr CommandSpec kServerCommands[] = {
    Container("config", kConfigSubcommands, "2.0.0",
              "Shows and changes the configuration of the server."),
    Container("module", kModuleSubcommands, "4.0.0", "Shows the built-in modules."),
    Spec("lolwut", Lolwut, -1, kFast, kNoKeys,
         {"[VERSION version]", "5.0.0", "O(1)", "Shows the version, and something about birds."},
         {.categories = kCatRead}),
    Spec("shutdown", Shutdown, -1, kOperator | kLoading | kStale | kNoMulti | kAllowBusy, kNoKeys,
         {"[NOSAVE | SAVE] [NOW] [FORCE] [ABORT]", "1.0.0",
          "O(N) where N is the number of keys to save",
          "Stops the server. With SAVE, or if the option save is set, writes the RDB file first."},
         {.special = Special::kShutdown, .for_recovery = true}),
    Spec("time", Time, 1, kLoading | kStale | kFast, kNoKeys,
         {"", "2.6.0", "O(1)", "Returns the server's clock as Unix seconds and microseconds."},
         {.tips = "nondeterministic_output",
          .special = Special::kTime,
          .determinism = Determinism::kAlways}),
};

}  // namespace

Family ServerCommands() { return {Group::kServer, kServerCommands}; }

}  // namespace kiwi::commands
