// SCRIPT manages stored scripts and stops a running one.
#include <string>

#include "base/hash.h"
#include "base/text.h"
#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "commands/core/spec.h"
#include "commands/scripting/lua/interpreter.h"
#include "commands/scripting/lua/watch.h"
#include "commands/scripting/script_call.h"
#include "keyspace/scripts.h"

namespace kiwi::commands {
namespace {

void ScriptLoad(Context& ctx) {
  const std::string_view text = ctx.args[2];
  uint32_t flags = 0;
  if (const std::string error = lua::ParseScriptHead(text, &flags); !error.empty()) {
    return ctx.reply.Error(error);
  }
  auto loaded = std::make_shared<keyspace::StoredScript>(text, Sha1Hex(text), flags);
  {
    const lua::InterpreterLease interpreter(lua::InterpreterLease::For::kApply);
    int64_t work = 0;
    const std::string error = interpreter->Load({.id = loaded->id,
                                                 .text = loaded->text,
                                                 .hash_seed = ctx.keyspace.hash_seed(),
                                                 .feature_level = ctx.db.access().feature_level,
                                                 .heap_bytes_max = ScriptHeapBytesMax(ctx)},
                                                nullptr, &work);
    Spend(ctx.budget, {.work = work});
    if (!error.empty()) return ctx.reply.Error(error);
  }
  ctx.reply.Bulk(ctx.keyspace.scripts().Add(loaded)->sha);
}

uint64_t GrowthOfScriptLoad(Args args, const keyspace::Db* /*db*/) { return GrowthOfArgs(args); }

void ScriptExists(Context& ctx) {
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
  if (!IsFlushMode(ctx.args, 2)) {
    return ctx.reply.Error("ERR SCRIPT FLUSH only support SYNC|ASYNC option");
  }
  ctx.keyspace.scripts().Flush(ctx.db.access().log_index);
  ctx.reply.Ok();
}

void ScriptKill(Context& ctx) {
  const std::string error = lua::ScriptWatch::Kill(/*functions=*/false);
  error.empty() ? ctx.reply.Ok() : ctx.reply.Error(error);
}

// Accepts only SCRIPT DEBUG NO. Kiwi has no debugger: a script restarts at its first write and then
// runs on all nodes, so there is no single run to step through.
void Debug(Context& ctx) {
  if (ctx.args.size() > 4) return ReplySubcommandError(ctx, "SCRIPT");
  if (ctx.args.size() == 4 && !EqualsIgnoreCase(ctx.args[3], "lua")) {
    return ctx.reply.Error("ERR No scripting engine found with name '" +
                           std::string(UpToNul(ctx.args[3])) + "' to enable debug");
  }
  static constexpr Keyword<bool> kModes[] = {{"no", false}, {"yes", true}, {"sync", true}};
  ArgParser parser(ctx.args, 2);
  const bool enables = parser.Choose(kModes, "ERR Use SCRIPT DEBUG YES/SYNC/NO");
  parser.Require(!enables, "ERR Kiwi has no debugger for scripts; use redis.log");
  if (parser.Check(ctx)) ctx.reply.Ok();
}

constexpr CommandSpec kScriptSubcommands[] = {
    Spec("debug", Debug, -3, kNoScript, kNoKeys,
         {"(YES | SYNC | NO) [engine]", "3.2.0", "O(1)", "Sets the debug mode of scripts."}),
    Spec("exists", ScriptExists, -3, kNoScript | kStale | kReadsKeyspace, kNoKeys,
         {"sha1...", "2.6.0", "O(N) where N is the number of scripts asked for",
          "Checks which of the given scripts are stored."},
         {.tips = "request_policy:all_shards response_policy:agg_logical_and",
          .special = Special::kScriptShas}),
    Spec("flush", ScriptFlush, -2, kNoScript | kStale | kLogged, kNoKeys,
         {"[ASYNC | SYNC]", "2.6.0", "O(N) where N is the number of stored scripts",
          "Removes all stored scripts."},
         {.tips = kTipsForAllNodes}),
    Help("5.0.0"),
    // kCheap runs SCRIPT KILL on a net loop, because long-running scripts may occupy all workers.
    Spec("kill", ScriptKill, 2, kNoScript | kAllowBusy | kCheap, kNoKeys,
         {"", "2.6.0", "O(1)", "Stops the running script."},
         {.tips = "request_policy:all_shards response_policy:one_succeeded"}),
    Spec("load", ScriptLoad, 3, kNoScript | kStale | kLogged, kNoKeys,
         {"script", "2.6.0", "O(N) where N is the length of the script", "Stores a script."},
         {.tips = kTipsForAllNodes, .growth = GrowthOfScriptLoad}),
    Spec("show", ScriptShow, 3, kNoScript | kStale | kReadsKeyspace, kNoKeys,
         {"sha1", "8.0.0", "O(N) where N is the length of the script",
          "Returns the text of a stored script."},
         {.special = Special::kScriptShas}),
};

constexpr CommandSpec kScriptCommands[] = {
    Container("script", kScriptSubcommands, "2.6.0", "Manages stored scripts."),
};

}  // namespace

Family ScriptCommands() { return {Group::kScripting, kScriptCommands}; }

}  // namespace kiwi::commands
