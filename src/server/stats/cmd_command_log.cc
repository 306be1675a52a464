// COMMANDLOG and SLOWLOG show the last commands that were slow or large.
#include <array>
#include <limits>

#include "base/numbers.h"
#include "commands/core/args.h"
#include "commands/core/diagnostics_view.h"
#include "commands/core/server_view.h"
#include "commands/core/spec.h"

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

constexpr uint32_t kLogFlags = kAdmin | kLoading | kStale;
constexpr std::string_view kPerEntry = "O(N) where N is the number of entries";
constexpr std::string_view kGetTips = "request_policy:all_nodes nondeterministic_output";
constexpr std::string_view kLenTips =
    "request_policy:all_nodes response_policy:agg_sum nondeterministic_output";
constexpr std::string_view kLogSyntax = "(SLOW | LARGE-REQUEST | LARGE-REPLY)";

constexpr CommandSpec kSlowlogSubcommands[] = {
    Spec("get", SlowlogGet, -2, kLogFlags, kNoKeys,
         {"[count]", "2.2.12", kPerEntry, "Returns the newest entries of the log."},
         {.tips = kGetTips}),
    Help("2.2.12"),
    Spec("len", CommandLogLen, 2, kLogFlags, kNoKeys,
         {"", "2.2.12", "O(1)", "Returns the number of entries in the log."}, {.tips = kLenTips}),
    Spec("reset", CommandLogReset, 2, kLogFlags, kNoKeys,
         {"", "2.2.12", kPerEntry, "Removes all entries of the log."}, {.tips = kTipsForAllNodes}),
};

constexpr CommandSpec kCommandLogSubcommands[] = {
    Spec("get", CommandLogGet, 4, kLogFlags, kNoKeys,
         {"count (SLOW | LARGE-REQUEST | LARGE-REPLY)", "8.1.0", kPerEntry,
          "Returns the newest entries of the log."},
         {.tips = kGetTips}),
    Help("8.1.0"),
    Spec("len", CommandLogLen, 3, kLogFlags, kNoKeys,
         {kLogSyntax, "8.1.0", "O(1)", "Returns the number of entries in the log."},
         {.tips = kLenTips}),
    Spec("reset", CommandLogReset, 3, kLogFlags, kNoKeys,
         {kLogSyntax, "8.1.0", kPerEntry, "Removes all entries of the log."},
         {.tips = kTipsForAllNodes}),
};

constexpr CommandSpec kCommandLogCommands[] = {
    Container("commandlog", kCommandLogSubcommands, "8.1.0",
              "Shows the commands that took long, or had large requests or replies."),
    Container("slowlog", kSlowlogSubcommands, "2.2.12", "Shows the commands that took long."),
};

}  // namespace

Family CommandLogCommands() { return {Group::kServer, kCommandLogCommands}; }

}  // namespace kiwi::commands
