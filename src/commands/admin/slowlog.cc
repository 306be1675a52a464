// SLOWLOG: the last commands that took long.
#include <limits>

#include "base/numbers.h"
#include "commands/core/args.h"
#include "commands/core/command.h"
#include "commands/core/help.h"
#include "commands/views/server_view.h"

namespace kiwi::commands {
namespace {

constexpr size_t kDefaultCount = 10;

void SlowlogGet(Context& ctx) {
  if (ctx.args.size() > 3) return ReplyArityError(ctx, "slowlog|get");
  size_t count = kDefaultCount;
  if (ctx.args.size() == 3) {
    int64_t wanted = 0;
    if (!ParseInt64(ctx.args[2], &wanted) || wanted < -1) {
      return ctx.reply.Error("ERR count should be greater than or equal to -1");
    }
    count = wanted == -1 ? std::numeric_limits<size_t>::max() : static_cast<size_t>(wanted);
  }
  const std::vector<SlowlogEntry> entries = ctx.server->diagnostics->SlowlogEntries(count);
  ctx.reply.Array(entries.size());
  for (const SlowlogEntry& entry : entries) {
    ctx.reply.Array(6);
    ctx.reply.Integer(entry.id);
    ctx.reply.Integer(entry.unix_s);
    ctx.reply.Integer(entry.duration_us);
    ctx.reply.Array(entry.args.size());
    for (const std::string& arg : entry.args) ctx.reply.Bulk(arg);
    ctx.reply.Bulk(entry.client_address);
    ctx.reply.Bulk(entry.client_name);
  }
}

void Len(Context& ctx) {
  ctx.reply.Integer(static_cast<int64_t>(ctx.server->diagnostics->SlowlogLength()));
}

void SlowlogReset(Context& ctx) {
  ctx.server->diagnostics->SlowlogReset();
  ctx.reply.Ok();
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

constexpr uint32_t kSlowlogFlags = kAdmin | kLoading | kStale;

constexpr CommandSpec kSlowlogSubcommands[] = {
    {.name = "get",
     .handler = SlowlogGet,
     .arity = -2,
     .flags = kSlowlogFlags,
     .group = Group::kServer,
     .since = "2.2.12",
     .complexity = "O(N) where N is the number of entries returned",
     .summary = "Answers the newest entries of the slow log.",
     .tips = "request_policy:all_nodes nondeterministic_output"},
    {.name = "help",
     .handler = SlowlogHelp,
     .arity = 2,
     .flags = kLoading | kStale,
     .group = Group::kServer,
     .since = "6.2.0",
     .complexity = "O(1)",
     .summary = kHelpSummary},
    {.name = "len",
     .handler = Len,
     .arity = 2,
     .flags = kSlowlogFlags,
     .group = Group::kServer,
     .since = "2.2.12",
     .complexity = "O(1)",
     .summary = "Answers how many entries the slow log has.",
     .tips = "request_policy:all_nodes response_policy:agg_sum nondeterministic_output"},
    {.name = "reset",
     .handler = SlowlogReset,
     .arity = 2,
     .flags = kSlowlogFlags,
     .group = Group::kServer,
     .since = "2.2.12",
     .complexity = "O(N) where N is the number of entries in the slowlog",
     .summary = "Removes all entries of the slow log.",
     .tips = "request_policy:all_nodes response_policy:all_succeeded"},
};

constexpr CommandSpec kSlowlogCommands[] = {
    {.name = "slowlog",
     .arity = -2,
     .group = Group::kServer,
     .since = "2.2.12",
     .complexity = "Depends on subcommand.",
     .summary = "Shows the commands that took long.",
     .subcommands = kSlowlogSubcommands},
};

}  // namespace

std::span<const CommandSpec> SlowlogCommands() { return kSlowlogCommands; }

}  // namespace kiwi::commands
