// The command EVENTS, which manages the rules of durable events (docs/guides/events.md).

#include "commands/keys/events.h"

#include <algorithm>
#include <string>
#include <string_view>
#include <tuple>
#include <vector>

#include "base/fields.h"
#include "base/text.h"
#include "commands/acl/users.h"
#include "commands/core/args.h"
#include "commands/core/handler_call.h"
#include "commands/core/key_events.h"
#include "commands/core/operator_commands.h"
#include "commands/core/server_view.h"
#include "commands/core/session_view.h"
#include "commands/core/spec.h"
#include "commands/shared_state.h"
#include "commands/types/stream_args.h"
#include "keyspace/event_rules.h"
#include "keyspace/feature_level.h"
#include "keyspace/slot_states.h"
#include "keyspace/types/stream.h"

namespace kiwi::commands {
namespace {

using Rule = keyspace::EventRule;
using keyspace::EventLoss;

constexpr std::string_view kResetEventsCommand = "_events-reset";

Rule RuleForStream(const Context& ctx) {
  return {.db = static_cast<uint32_t>(ctx.db.index()),
          .stream = std::string(ctx.args[2]),
          .prefix = {},
          .events = {},
          .length_max = 1};
}

// Omits the last field, so that a rule without an author is encoded as in version 0.13.
struct RuleWithoutAuthor {
  const Rule& rule;
  static auto Fields(auto& w) {
    const Rule& r = w.rule;
    return std::tie(r.db, r.stream, r.prefix, r.events, r.length_max, r.values);
  }
};

void ChangeRules(Context& ctx, std::string_view verb, const Rule& rule) {
  const std::string encoded = rule.author ? Encode(rule) : Encode(RuleWithoutAuthor{rule});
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

// A rule runs as long as its author could add it, so these two checks also decide results of apply.
bool MayAppend(const acl::AclPermissions& permissions, int db, std::string_view stream) {
  const std::string_view append[] = {"xadd", stream, "*", "", ""};
  return !permissions.Check(*CommandTable::Get().Find(append), append, db);
}

bool MayFollowPrefix(const acl::AclPermissions& permissions, int db, const std::string& prefix) {
  const std::string_view add[] = {"events", "add", "", "prefix", prefix, "on", "*", "maxlen", "1"};
  return permissions.AllowsPrefixes(*CommandTable::Get().Find(add), add, db, {&prefix, 1},
                                    kKeyAccess);
}

std::string_view DenialOfStream(const PermittedCall& call) {
  if (MayAppend(call.permissions, call.db, call.args[2])) return {};
  return "NOPERM No permissions to run XADD on the stream";
}

std::string_view DenialOfRule(const PermittedCall& call) {
  if (MayFollowPrefix(call.permissions, call.db, std::string(call.args[4])))
    return DenialOfStream(call);
  return "NOPERM No permissions to read all keys with the prefix";
}

// Returns false after replying with an error.
bool RequireRuleKeys(Context& ctx) {
  const Command& command = *CommandTable::Get().Find(ctx.args);
  const std::string_view error = command.spec->indirect_denial(
      {*ctx.server, ctx.session->user().permissions, command, ctx.args, ctx.db.index()});
  if (!error.empty()) ctx.reply.Error(error);
  return error.empty();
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

  if (ctx.server->feature_level() >= keyspace::kLevelOfVersion14)
    rule.author = ctx.session->user().name;
  if (RequireRuleKeys(ctx)) ChangeRules(ctx, "ADD", rule);
}

void EventsDel(Context& ctx) {
  if (RequireRuleKeys(ctx)) ChangeRules(ctx, "DEL", RuleForStream(ctx));
}

void EventsReset(Context& ctx) {
  const std::string_view args[] = {kResetEventsCommand, ctx.args[2]};
  if (RequireRuleKeys(ctx)) ctx.reply.buffer() += ctx.server->keyspace->Write(ctx.db.index(), args);
}

// Returns the enabled users who may run a command that reveals entries of the rule's stream.
std::vector<acl::AclUserRef> ReadersOfEvents(const acl::AclUsers& users, const Rule& rule) {
  const std::string_view key = rule.stream;
  const std::vector<std::string_view> reads[] = {
      {"xrange", key, "-", "+"},
      {"xrevrange", key, "+", "-"},
      {"xread", "streams", key, "0"},
      {"xreadgroup", "group", "g", "c", "streams", key, ">"},
      {"xclaim", key, "g", "c", "0", "0"},
      {"xautoclaim", key, "g", "c", "0", "0"},
      {"xinfo", "stream", key},
      {"dump", key}};
  std::vector<acl::AclUserRef> readers = users.All();
  std::erase_if(readers, [&](const acl::AclUserRef& user) {
    const auto allows = [&](Args call) {
      return !user->permissions.Check(*CommandTable::Get().Find(call), call, rule.db);
    };
    return !user->rules.on || std::ranges::none_of(reads, allows);
  });
  return readers;
}

void EventsList(Context& ctx) {
  if (const Status current = ctx.server->keyspace->CatchUp(); !current.ok())
    return ReplyShardStatus(ctx.reply, current);
  std::vector<Rule> rules = keyspace::ReadEventRules(ctx.keyspace.metadata());
  std::erase_if(rules,
                [&ctx](const Rule& rule) { return std::cmp_not_equal(rule.db, ctx.db.index()); });
  ctx.reply.Array(rules.size());
  for (const Rule& rule : rules) {
    std::string names = rule.events.empty() ? "*" : "";
    for (const std::string& name : rule.events) names.append(names.empty() ? "" : ",").append(name);
    ReplyMap(ctx.reply,
             {{"stream", rule.stream},
              {"prefix", rule.prefix},
              {"on", names},
              {"maxlen", rule.length_max},
              {"values", rule.values},
              {"lost", EventLoss::Read(ctx.keyspace.metadata(), rule.db, rule.stream).count}},
             /*further=*/3);
    const std::vector<acl::AclUserRef> readers = ReadersOfEvents(*ctx.server->users, rule);
    ctx.reply.Bulk("readers");
    ctx.reply.Array(readers.size());
    for (const acl::AclUserRef& user : readers) ctx.reply.Bulk(user->name);
    ctx.reply.Bulk("author");
    rule.author ? ctx.reply.Bulk(*rule.author) : ctx.reply.Null();
    ctx.reply.Bulk("stopped");
    const bool stopped = ctx.server->feature_level() >= keyspace::kLevelOfVersion14 &&
                         !WhyRuleIsStopped(ctx.keyspace.metadata(), rule).empty();
    ctx.reply.Integer(stopped ? 1 : 0);
  }
}

void ResetEventLoss(Context& ctx) {
  keyspace::Metadata& metadata = ctx.keyspace.metadata();
  const auto db = static_cast<uint32_t>(ctx.db.index());
  ctx.reply.Integer(static_cast<int64_t>(EventLoss::Read(metadata, db, ctx.args[1]).count));
  metadata.Remove(EventLoss::ItemName(db, ctx.args[1]));
}

void TrimEvents(Context& ctx) {
  const Rule* const rule = ctx.keyspace.event_rules().Find(ctx.db.index(), ctx.args[1]);
  const keyspace::Stream* const stream =
      rule != nullptr ? rule->FindStream(ctx.keyspace, ctx.db.access()) : nullptr;
  keyspace::StreamRange range;
  if (stream == nullptr || !ParseStreamId(ctx.args[2], &range.to) ||
      !ctx.keyspace.slots().serves(KeySlot(rule->stream)))
    return ctx.reply.Integer(0);
  const uint64_t retained = std::min(stream->size(), rule->RetainedLength(*stream));
  const uint64_t left = std::min(retained, stream->size() - stream->Count(range));
  // Without a group, nobody knows which entries have been read, and MAXLEN is the promise.
  uint64_t lost = retained - left;
  if (lost != 0 && !stream->groups().empty())
    lost = keyspace::CountUnacknowledged(*stream, range.to);
  EventLoss::Add(ctx.keyspace.metadata(), *rule, lost, EventLoss::Reason::kMemory);
  // Redis replicas and slot migrations see an ordinary XTRIM.
  const std::string length = std::to_string(left);
  const std::string_view trim[] = {"xtrim", ctx.args[1], "maxlen", length};
  CallHandler(ctx.keyspace, *CommandTable::Get().Find(trim),
              {.args = trim, .db = ctx.db.index(), .access = ctx.db.access()}, ctx.reply);
}

constexpr std::string_view kRulesCost = "O(N) where N is the number of rules";

constexpr CommandSpec kEventsSubcommands[] = {
    Spec("add", EventsAdd, -9, kWithData, kNoKeys,
         {"stream PREFIX prefix ON events MAXLEN count [VALUES]", "7.0.0", kRulesCost,
          "Appends the named events of the keys with a prefix to a stream, in the commit of their "
          "write. The names are separated by commas, and * selects all."},
         {.indirect_denial = DenialOfRule}),
    Spec("del", EventsDel, 3, kWithData, kNoKeys,
         {"stream", "7.0.0", kRulesCost, "Removes the rule of a stream, and keeps the stream."},
         {.indirect_denial = DenialOfStream}),
    Help("7.0.0"),
    Spec("list", EventsList, 2, kWithData, kNoKeys,
         {"", "7.0.0", kRulesCost,
          "Returns the rules of the selected database, with their losses, readers and authors."}),
    Spec("reset", EventsReset, 3, kWithData, kNoKeys,
         {"stream", "7.0.0", "O(1)",
          "Returns the number of events that a rule has lost, and sets it to 0."},
         {.indirect_denial = DenialOfStream}),
};

constexpr CommandSpec kEventsCommands[] = {
    Container("events", kEventsSubcommands, "7.0.0", "Manages durable keyspace events."),
    Spec(kResetEventsCommand, ResetEventLoss, 2, kShardWriteFlags, kNoKeys,
         {"", "7.0.0", "O(1)", "Forgets the losses of a rule for events."}),
    Spec(kTrimEventsCommand, TrimEvents, 3, kWrite | kInternal, kDeletesFromKey,
         {"", "7.0.0", "O(N) where N is the number removed",
          "Trims the stream of a rule for events."}),
};

}  // namespace

std::string_view WhyRuleIsStopped(const keyspace::Metadata& metadata,
                                  const keyspace::EventRule& rule) {
  if (!rule.author) return {};
  const acl::AclUserRef author = acl::UserInMetadata(metadata, *rule.author);
  if (author == nullptr) return "its author has been deleted";
  if (!author->rules.on) return "its author is disabled";
  if (!MayFollowPrefix(author->permissions, static_cast<int>(rule.db), rule.prefix))
    return "its author may not add a rule for all keys with the prefix";
  if (!MayAppend(author->permissions, static_cast<int>(rule.db), rule.stream))
    return "its author may not write the stream";
  return {};
}

Family EventsCommands() { return {Group::kServer, kEventsCommands}; }

}  // namespace kiwi::commands
