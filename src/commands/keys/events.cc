// The command EVENTS, which manages the rules of durable events (docs/guides/events.md).

#include <algorithm>
#include <string>
#include <string_view>
#include <vector>

#include "base/fields.h"
#include "base/text.h"
#include "commands/acl/users.h"
#include "commands/core/args.h"
#include "commands/core/key_events.h"
#include "commands/core/operator_commands.h"
#include "commands/core/server_view.h"
#include "commands/core/session_view.h"
#include "commands/core/spec.h"
#include "commands/shared_state.h"
#include "keyspace/event_rules.h"

namespace kiwi::commands {
namespace {

using Rule = keyspace::EventRule;

Rule RuleForStream(const Context& ctx) {
  return {.db = static_cast<uint32_t>(ctx.db.index()),
          .stream = std::string(ctx.args[2]),
          .prefix = {},
          .events = {},
          .length_max = 1};
}

void ChangeRules(Context& ctx, std::string_view verb, const Rule& rule) {
  const std::string encoded = Encode(rule);
  const std::string_view args[] = {kEventsCommand, verb, encoded};
  ctx.reply.buffer() += ctx.server->keyspace->Write(0, args);
}

// Returns false after replying with an error.
bool ParseEventNames(Context& ctx, std::string_view list, Rule* rule) {
  if (list == "*") return true;
  for (bool more = true; more;) {
    const size_t comma = list.find(',');
    std::string name = AsciiLower(list.substr(0, comma));
    more = comma != std::string_view::npos;
    list.remove_prefix(more ? comma + 1 : list.size());
    if (!IsKeyEvent(name)) {
      ctx.reply.Error("ERR unknown event '" + Printable(name, 64) + "'");
      return false;
    }
    if (std::ranges::count(rule->events, name) == 0) rule->events.push_back(std::move(name));
  }
  return true;
}

// Returns false after replying with an error.
bool RequireStream(Context& ctx) {
  const std::string_view append[] = {"xadd", ctx.args[2], "*", "", ""};
  if (!ctx.session->user().permissions.Check(*CommandTable::Get().Find(append), append,
                                             ctx.db.index()))
    return true;
  ctx.reply.Error("NOPERM No permissions to run XADD on the stream");
  return false;
}

void EventsAdd(Context& ctx) {
  Rule rule = RuleForStream(ctx);
  ArgParser parser(ctx.args, 3);
  parser.Require(parser.Eat("prefix", 1));
  rule.prefix = parser.Next();
  parser.Require(parser.Eat("on", 1));
  const std::string_view names = parser.Next();
  parser.Require(parser.Eat("maxlen", 1));
  constexpr std::string_view kBadLength = "ERR MAXLEN must be between 1 and 2147483647";
  rule.length_max = static_cast<uint64_t>(parser.IntAtLeast(1, kBadLength));
  parser.Require(rule.Valid(), kBadLength);
  rule.values = parser.Eat("values");
  parser.Require(parser.done());
  parser.Require(std::max(rule.stream.size(), rule.prefix.size()) <= Rule::kTextBytesMax,
                 "ERR the stream's name and the prefix may have at most 4096 bytes");
  if (!parser.Check(ctx) || !ParseEventNames(ctx, names, &rule)) return;
  if (rule.values && !rule.events.empty() && std::ranges::count(rule.events, "expired") == 0)
    return ctx.reply.Error("ERR VALUES needs the event 'expired'");
  if (ctx.server->cluster_enabled && !rule.StaysInSlot())
    return ctx.reply.Error(
        "CROSSSLOT In cluster mode, the prefix must contain the hash tag of the stream");

  if (!ctx.session->user().permissions.AllowsPrefixes(*CommandTable::Get().Find(ctx.args), ctx.args,
                                                      ctx.db.index(), {&rule.prefix, 1},
                                                      kKeyAccess))
    return ctx.reply.Error("NOPERM No permissions to read all keys with the prefix");
  if (RequireStream(ctx)) ChangeRules(ctx, "ADD", rule);
}

void EventsDel(Context& ctx) {
  if (RequireStream(ctx)) ChangeRules(ctx, "DEL", RuleForStream(ctx));
}

void EventsList(Context& ctx) {
  if (const Status current = ctx.server->keyspace->CatchUp(); !current.ok())
    return ReplyShardStatus(ctx.reply, current);
  std::vector<Rule> rules = keyspace::ReadEventRules(ctx.keyspace.records());
  std::erase_if(rules,
                [&ctx](const Rule& rule) { return std::cmp_not_equal(rule.db, ctx.db.index()); });
  ctx.reply.Array(rules.size());
  for (const Rule& rule : rules) {
    std::string names = rule.events.empty() ? "*" : "";
    for (const std::string& name : rule.events) names.append(names.empty() ? "" : ",").append(name);
    ReplyMap(ctx.reply, {{"stream", rule.stream},
                         {"prefix", rule.prefix},
                         {"on", names},
                         {"maxlen", rule.length_max},
                         {"values", rule.values}});
  }
}

constexpr std::string_view kRulesCost = "O(N) where N is the number of rules";

constexpr CommandSpec kEventsSubcommands[] = {
    Spec("add", EventsAdd, -9, kWithData, kNoKeys,
         {"stream PREFIX prefix ON events MAXLEN count [VALUES]", "7.0.0", kRulesCost,
          "Appends the named events of the keys with a prefix to a stream, in the commit of their "
          "write. The names are separated by commas, and * selects all."}),
    Spec("del", EventsDel, 3, kWithData, kNoKeys,
         {"stream", "7.0.0", kRulesCost, "Removes the rule of a stream, and keeps the stream."}),
    Help("7.0.0"),
    Spec("list", EventsList, 2, kWithData, kNoKeys,
         {"", "7.0.0", kRulesCost, "Returns the rules of the selected database."}),
};

constexpr CommandSpec kEventsCommands[] = {
    Container("events", kEventsSubcommands, "7.0.0", "Manages durable keyspace events."),
};

}  // namespace

Family EventsCommands() { return {Group::kServer, kEventsCommands}; }

}  // namespace kiwi::commands
