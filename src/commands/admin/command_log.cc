// COMMANDLOG and SLOWLOG show the last commands that were slow or large.
#include <array>
#include <limits>

#include "base/numbers.h"
#include "commands/core/args.h"
#include "commands/core/command.h"
#include "commands/core/help.h"
#include "commands/views/server_view.h"

namespace kiwi::commands {
namespace {

constexpr int64_t kDefaultCount = 10;

void ReplyEntries(Context& ctx, CommandLogKind kind, size_t count) {
  const auto entries = ctx.server->diagnostics->CommandLogEntries(kind, count);
  ctx.reply.Array(entries.size());
  for (const CommandLogEntry& entry : entries) {
    ctx.reply.Array(6);
    ctx.reply.Integer(entry.id);
    ctx.reply.Integer(entry.unix_s);
    ctx.reply.Integer(entry.amount);
    ctx.reply.Array(entry.args.size());
    for (const std::string& arg : entry.args) ctx.reply.Bulk(arg);
    ctx.reply.Bulk(entry.client_address);
    ctx.reply.Bulk(entry.client_name);
  }
}

// Reads which log is meant. SLOWLOG has no argument for that. False: the error is written.
bool LogKindArg(Context& ctx, CommandLogKind* kind) {
  static constexpr std::string_view kNames[kCommandLogKinds] = {"slow", "large-request",
                                                                "large-reply"};
  const std::string_view name = EqualsIgnoreCase(ctx.args[0], "slowlog") ? "slow" : ctx.args.back();
  for (size_t i = 0; i < kCommandLogKinds; ++i) {
    *kind = static_cast<CommandLogKind>(i);
    if (EqualsIgnoreCase(name, kNames[i])) return true;
  }
  ctx.reply.Error("ERR type should be one of the following: slow, large-request, large-reply");
  return false;
}

void CommandLogGet(Context& ctx) {
  int64_t count = kDefaultCount;
  if (ctx.args.size() > 2 && (!ParseInt64(ctx.args[2], &count) || count < -1)) {
    return ctx.reply.Error("ERR count should be greater than or equal to -1");
  }
  CommandLogKind kind{};
  if (!LogKindArg(ctx, &kind)) return;
  ReplyEntries(ctx, kind,
               count < 0 ? std::numeric_limits<size_t>::max() : static_cast<size_t>(count));
}

void SlowlogGet(Context& ctx) {
  ctx.args.size() > 3 ? ReplyArityError(ctx, "slowlog|get") : CommandLogGet(ctx);
}

void CommandLogLen(Context& ctx) {
  CommandLogKind kind{};
  if (!LogKindArg(ctx, &kind)) return;
  ctx.reply.Integer(static_cast<int64_t>(ctx.server->diagnostics->CommandLogLength(kind)));
}

void CommandLogReset(Context& ctx) {
  CommandLogKind kind{};
  if (!LogKindArg(ctx, &kind)) return;
  ctx.server->diagnostics->ResetCommandLog(kind);
  ctx.reply.Ok();
}

void CommandLogHelp(Context& ctx) {
  static constexpr std::string_view kLines[] = {
      "GET <count> (SLOW|LARGE-REQUEST|LARGE-REPLY)",
      "    Return the newest <count> entries of a log (-1 means all). An entry has its id, the",
      "    Unix time, the microseconds or bytes, the arguments, the client's address and name.",
      "LEN (SLOW|LARGE-REQUEST|LARGE-REPLY)",
      "    Return the number of entries.",
      "RESET (SLOW|LARGE-REQUEST|LARGE-REPLY)",
      "    Remove all entries.",
  };
  ReplyHelp(ctx, "COMMANDLOG", kLines);
}

void SlowlogHelp(Context& ctx) {
  static constexpr std::string_view kLines[] = {
      "GET [<count>]",
      "    Return the newest <count> entries (default: 10, -1 means all). An entry has its id, the",
      "    Unix time, the microseconds taken, the arguments, the client's address and name.",
      "LEN",
      "    Return the number of entries.",
      "RESET",
      "    Remove all entries.",
  };
  ReplyHelp(ctx, "SLOWLOG", kLines);
}

// Returns the subcommands of SLOWLOG, or of COMMANDLOG, which take the name of a log as well.
constexpr std::array<CommandSpec, 4> LogSubcommands(bool names_log, std::string_view since) {
  const auto spec = [&](std::string_view name, Handler handler, int arity, uint32_t flags,
                        std::string_view complexity, std::string_view summary,
                        std::string_view tips) -> CommandSpec {
    return {.name = name,
            .handler = handler,
            .arity = arity,
            .flags = flags | kLoading | kStale,
            .group = Group::kServer,
            .since = since,
            .complexity = complexity,
            .summary = summary,
            .tips = tips};
  };
  constexpr std::string_view kPerEntry = "O(N) where N is the number of entries";
  return {spec("get", names_log ? CommandLogGet : SlowlogGet, names_log ? 4 : -2, kAdmin, kPerEntry,
               "Returns the newest entries of the log.",
               "request_policy:all_nodes nondeterministic_output"),
          spec("help", names_log ? CommandLogHelp : SlowlogHelp, 2, 0, "O(1)", kHelpSummary, ""),
          spec("len", CommandLogLen, names_log ? 3 : 2, kAdmin, "O(1)",
               "Returns the number of entries in the log.",
               "request_policy:all_nodes response_policy:agg_sum nondeterministic_output"),
          spec("reset", CommandLogReset, names_log ? 3 : 2, kAdmin, kPerEntry,
               "Removes all entries of the log.",
               "request_policy:all_nodes response_policy:all_succeeded")};
}

constexpr auto kSlowlogSubcommands = LogSubcommands(/*names_log=*/false, "2.2.12");
constexpr auto kCommandLogSubcommands = LogSubcommands(/*names_log=*/true, "8.1.0");

constexpr CommandSpec kCommandLogCommands[] = {
    {.name = "commandlog",
     .arity = -2,
     .group = Group::kServer,
     .since = "8.1.0",
     .complexity = "Depends on subcommand.",
     .summary = "Shows the commands that took long, or had large requests or replies.",
     .subcommands = kCommandLogSubcommands},
    {.name = "slowlog",
     .arity = -2,
     .group = Group::kServer,
     .since = "2.2.12",
     .complexity = "Depends on subcommand.",
     .summary = "Shows the commands that took long.",
     .subcommands = kSlowlogSubcommands},
};

}  // namespace

std::span<const CommandSpec> CommandLogCommands() { return kCommandLogCommands; }

}  // namespace kiwi::commands
