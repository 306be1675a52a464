// SCRIPT: the scripts that are stored, and the one that runs.
#include <string>

#include "base/sha1.h"
#include "base/text.h"
#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "commands/core/command.h"
#include "commands/core/help.h"
#include "commands/scripting/script_call.h"
#include "keyspace/scripts.h"
#include "script/pool.h"
#include "script/watch.h"

namespace kiwi::commands {
namespace {

void ScriptLoad(Context& ctx) {
  const std::string_view text = ctx.args[2];
  uint32_t flags = 0;
  if (const std::string error = script::ParseScriptHead(text, &flags); !error.empty()) {
    return ctx.reply.Error(error);
  }
  auto loaded = std::make_shared<keyspace::StoredScript>(text, Sha1Hex(text), flags);
  {
    const script::InterpreterLease interpreter(script::InterpreterLease::For::kApply);
    int64_t work = 0;
    const std::string error = interpreter->Load(
        {.id = loaded->id, .text = loaded->text, .hash_seed = ctx.keyspace.hash_seed()}, nullptr,
        &work);
    Spend(ctx.budget, {.work = work});
    if (!error.empty()) return ctx.reply.Error(error);
  }
  ctx.reply.Bulk(ctx.keyspace.scripts().Add(loaded)->sha);
}

void Exists(Context& ctx) {
  const Args shas = ctx.args.subspan(2);
  ctx.reply.Array(shas.size());
  for (const std::string_view sha : shas) {
    ctx.reply.Integer(ctx.keyspace.scripts().Find(AsciiLower(sha)).script != nullptr ? 1 : 0);
  }
}

void ScriptShow(Context& ctx) {
  const keyspace::ScriptRef found = ctx.keyspace.scripts().Find(AsciiLower(ctx.args[2])).script;
  found == nullptr ? ctx.reply.Error(kUnknownScript) : ctx.reply.Bulk(found->text);
}

void ScriptFlush(Context& ctx) {
  const bool ok =
      ctx.args.size() == 2 || (ctx.args.size() == 3 && (EqualsIgnoreCase(ctx.args[2], "async") ||
                                                        EqualsIgnoreCase(ctx.args[2], "sync")));
  if (!ok) return ctx.reply.Error("ERR SCRIPT FLUSH only support SYNC|ASYNC option");
  ctx.keyspace.scripts().Flush();
  ctx.reply.Ok();
}

void ScriptKill(Context& ctx) {
  const std::string error = script::ScriptWatch::Kill(/*functions=*/false);
  error.empty() ? ctx.reply.Ok() : ctx.reply.Error(error);
}

// Scripts run on all nodes and begin anew when they write, so there is none to step through.
void Debug(Context& ctx) {
  if (ctx.args.size() > 4) return ReplySubcommandError(ctx, "SCRIPT");
  if (ctx.args.size() == 4 && !EqualsIgnoreCase(ctx.args[3], "lua")) {
    return ctx.reply.Error("ERR No scripting engine found with name '" +
                           std::string(UpToNul(ctx.args[3])) + "' to enable debug");
  }
  const std::string_view mode = ctx.args[2];
  if (EqualsIgnoreCase(mode, "no")) return ctx.reply.Ok();
  if (EqualsIgnoreCase(mode, "yes") || EqualsIgnoreCase(mode, "sync")) {
    return ctx.reply.Error("ERR Kiwi has no debugger for scripts; use redis.log");
  }
  ctx.reply.Error("ERR Use SCRIPT DEBUG YES/SYNC/NO");
}

void ScriptHelp(Context& ctx) {
  static constexpr std::string_view kLines[] = {
      "DEBUG (YES|SYNC|NO)",
      "    Kiwi has no debugger for scripts.",
      "EXISTS <sha1> [<sha1> ...]",
      "    Check whether scripts are stored.",
      "FLUSH [ASYNC|SYNC]",
      "    Remove all scripts.",
      "KILL",
      "    Stop the running script, unless it has written.",
      "LOAD <script>",
      "    Store a script without running it.",
      "SHOW <sha1>",
      "    Return the text of a stored script.",
  };
  ReplyHelp(ctx, "SCRIPT", kLines);
}

constexpr CommandSpec kScriptSubcommands[] = {
    {.name = "debug",
     .handler = Debug,
     .arity = -3,
     .flags = kNoScript,
     .group = Group::kScripting,
     .categories = kCatScripting,
     .since = "3.2.0",
     .complexity = "O(1)",
     .summary = "Sets the debug mode of scripts."},
    {.name = "exists",
     .handler = Exists,
     .arity = -3,
     .flags = kNoScript | kStale | kReadsKeyspace,
     .group = Group::kScripting,
     .categories = kCatScripting,
     .since = "2.6.0",
     .complexity = "O(N) where N is the number of scripts asked for",
     .summary = "Answers whether scripts are stored.",
     .tips = "request_policy:all_shards response_policy:agg_logical_and"},
    {.name = "flush",
     .handler = ScriptFlush,
     .arity = -2,
     .flags = kNoScript | kStale | kLogged,
     .group = Group::kScripting,
     .categories = kCatScripting,
     .since = "2.6.0",
     .complexity = "O(N) where N is the number of stored scripts",
     .summary = "Removes all stored scripts.",
     .tips = kTipsForAllNodes},
    {.name = "help",
     .handler = ScriptHelp,
     .arity = 2,
     .flags = kLoading | kStale,
     .group = Group::kScripting,
     .categories = kCatScripting,
     .since = "5.0.0",
     .complexity = "O(1)",
     .summary = kHelpSummary},
    {.name = "kill",
     .handler = ScriptKill,
     .arity = 2,
     .flags = kNoScript | kAllowBusy | kCheap,  // all workers may be busy with scripts
     .group = Group::kScripting,
     .categories = kCatScripting,
     .since = "2.6.0",
     .complexity = "O(1)",
     .summary = "Ends the script that runs.",
     .tips = "request_policy:all_shards response_policy:one_succeeded"},
    {.name = "load",
     .handler = ScriptLoad,
     .arity = 3,
     .flags = kNoScript | kStale | kLogged,
     .group = Group::kScripting,
     .categories = kCatScripting,
     .since = "2.6.0",
     .complexity = "O(N) where N is the length of the script",
     .summary = "Stores a script.",
     .tips = kTipsForAllNodes},
    {.name = "show",
     .handler = ScriptShow,
     .arity = 3,
     .flags = kNoScript | kStale | kReadsKeyspace,
     .group = Group::kScripting,
     .categories = kCatScripting,
     .since = "8.0.0",
     .complexity = "O(N) where N is the length of the script",
     .summary = "Returns the text of a stored script."},
};

constexpr CommandSpec kScriptCommands[] = {
    {.name = "script",
     .arity = -2,
     .group = Group::kScripting,
     .since = "2.6.0",
     .complexity = "Depends on subcommand.",
     .summary = "Manages stored scripts.",
     .subcommands = kScriptSubcommands},
};

}  // namespace

std::span<const CommandSpec> ScriptCommands() { return kScriptCommands; }

}  // namespace kiwi::commands
