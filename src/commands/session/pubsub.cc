// Channels: SUBSCRIBE and its kin, PUBLISH, PUBSUB; and MONITOR, whose client listens as well.
#include "commands/session/pubsub.h"

#include <array>
#include <string>

#include "base/numbers.h"
#include "commands/core/args.h"
#include "commands/core/command.h"
#include "commands/core/help.h"
#include "commands/views/pubsub_view.h"
#include "commands/views/server_view.h"
#include "commands/views/session_view.h"

namespace kiwi::commands {
namespace {

using Kind = SubscriptionKind;

struct Words {
  std::string_view subscribe;
  std::string_view unsubscribe;
};
constexpr std::array<Words, kSubscriptionKinds> kWords = {
    {{"subscribe", "unsubscribe"}, {"psubscribe", "punsubscribe"}, {"ssubscribe", "sunsubscribe"}}};

// Channels and patterns are counted together, shard channels by themselves.
int64_t CountFor(const SubscriptionsView& subscriptions, Kind kind) {
  if (kind == Kind::kShardChannel) return static_cast<int64_t>(subscriptions.Count(kind));
  return static_cast<int64_t>(subscriptions.Count(Kind::kChannel) +
                              subscriptions.Count(Kind::kPattern));
}

template <Kind kKind>
void Subscribe(Context& ctx) {
  if (kKind == Kind::kShardChannel && ctx.session->in_transaction()) {
    return ctx.reply.Error("ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client");
  }
  SubscriptionsView& subscriptions = ctx.session->subscriptions();
  for (const std::string_view name : ctx.args.subspan(1)) {
    subscriptions.Subscribe(kKind, name);
    ctx.reply.Push(3);
    ctx.reply.Bulk(kWords[static_cast<size_t>(kKind)].subscribe);
    ctx.reply.Bulk(name);
    ctx.reply.Integer(CountFor(subscriptions, kKind));
  }
}

// name: null if there was nothing to unsubscribe from.
void ReplyUnsubscribed(Context& ctx, Kind kind, const std::string_view* name) {
  SubscriptionsView& subscriptions = ctx.session->subscriptions();
  if (name != nullptr) {
    subscriptions.Unsubscribe(kind, *name);
    if (!ctx.session->in_transaction()) subscriptions.WriteArrived(ctx.reply);
  }
  ctx.reply.Push(3);
  ctx.reply.Bulk(kWords[static_cast<size_t>(kind)].unsubscribe);
  name != nullptr ? ctx.reply.Bulk(*name) : ctx.reply.Null();
  ctx.reply.Integer(CountFor(subscriptions, kind));
}

template <Kind kKind>
void Unsubscribe(Context& ctx) {
  for (const std::string_view name : ctx.args.subspan(1)) ReplyUnsubscribed(ctx, kKind, &name);
  if (ctx.args.size() > 1) return;
  const std::vector<std::string> names = ctx.session->subscriptions().Names(kKind);
  for (const std::string_view name : names) ReplyUnsubscribed(ctx, kKind, &name);
  if (names.empty()) ReplyUnsubscribed(ctx, kKind, nullptr);
}

template <Kind kKind>
void Publish(Context& ctx) {
  const uint64_t receivers = ctx.server->pubsub->Publish(kKind, ctx.args[1], ctx.args[2]);
  ctx.reply.Integer(static_cast<int64_t>(receivers));
}

constexpr std::string_view kLoggedPublish = "_publish";
constexpr std::string_view kLoggedShardChannel = "shard";

// _publish shard|channel <channel> <message> <receivers> <barrier>
void ApplyPublish(Context& ctx) {
  int64_t receivers = 0;
  uint64_t barrier = 0;
  if (!ParseInt64(ctx.args[4], &receivers) || !ParseUint64(ctx.args[5], &barrier))
    return ctx.reply.Error(kNotInteger);
  ctx.keyspace.TellPublished(ctx.args[1] == kLoggedShardChannel, ctx.args[2], ctx.args[3], barrier);
  ctx.reply.Integer(receivers);
}

template <Kind kKind>
void Channels(Context& ctx) {
  if (ctx.args.size() > 3) return ReplySubcommandError(ctx, "PUBSUB");
  const std::string_view pattern = ctx.args.size() == 3 ? ctx.args[2] : "*";
  const std::vector<std::string> names = ctx.server->pubsub->Names(kKind, pattern);
  ctx.reply.Array(names.size());
  for (const std::string& name : names) ctx.reply.Bulk(name);
}

template <Kind kKind>
void NumSub(Context& ctx) {
  const Args names = ctx.args.subspan(2);
  ctx.reply.Array(names.size() * 2);
  for (const std::string_view name : names) {
    ctx.reply.Bulk(name);
    ctx.reply.Integer(static_cast<int64_t>(ctx.server->pubsub->Subscribers(kKind, name)));
  }
}

void NumPat(Context& ctx) {
  const size_t patterns = ctx.server->pubsub->Names(Kind::kPattern, "*").size();
  ctx.reply.Integer(static_cast<int64_t>(patterns));
}

void PubsubHelp(Context& ctx) {
  static constexpr std::string_view kLines[] = {
      "CHANNELS [<pattern>]",
      "    Return the currently active channels matching a <pattern> (default: '*').",
      "NUMPAT",
      "    Return number of subscriptions to patterns.",
      "NUMSUB [<channel> ...]",
      "    Return the number of subscribers for the specified channels, excluding",
      "    pattern subscriptions(default: no channels).",
      "SHARDCHANNELS [<pattern>]",
      "    Return the currently active shard level channels matching a <pattern> (default: '*').",
      "SHARDNUMSUB [<shardchannel> ...]",
      "    Return the number of subscribers for the specified shard level channel(s)",
  };
  ReplyHelp(ctx, "PUBSUB", kLines);
}

void Monitor(Context& ctx) {
  if (ctx.session->in_transaction()) {
    return ctx.reply.Error("ERR MONITOR isn't allowed for DENY BLOCKING client");
  }
  if (ctx.session->subscriptions().Monitor()) ctx.reply.Ok();  // else no reply, as in Redis
}

constexpr uint32_t kListens = kPubsub | kNoScript | kLoading | kStale | kCheap | kWhileSubscribed;
constexpr uint32_t kPublishes = kPubsub | kLoading | kStale | kFast | kMayReplicate;
constexpr uint32_t kLooks = kPubsub | kLoading | kStale;

constexpr CommandSpec kPubsubSubcommands[] = {
    {.name = "channels",
     .handler = Channels<Kind::kChannel>,
     .arity = -2,
     .flags = kLooks,
     .group = Group::kPubsub,
     .since = "2.8.0",
     .complexity = "O(N) where N is the number of active channels, and assuming constant time "
                   "pattern matching (relatively short channels and patterns)",
     .summary = "Lists the channels that have subscribers."},
    {.name = "help",
     .handler = PubsubHelp,
     .arity = 2,
     .flags = kLoading | kStale,
     .group = Group::kPubsub,
     .since = "6.2.0",
     .complexity = "O(1)",
     .summary = kHelpSummary},
    {.name = "numpat",
     .handler = NumPat,
     .arity = 2,
     .flags = kLooks,
     .group = Group::kPubsub,
     .since = "2.8.0",
     .complexity = "O(1)",
     .summary = "Counts the patterns that have subscribers."},
    {.name = "numsub",
     .handler = NumSub<Kind::kChannel>,
     .arity = -2,
     .flags = kLooks,
     .group = Group::kPubsub,
     .since = "2.8.0",
     .complexity = "O(N) for the NUMSUB subcommand, where N is the number of requested channels",
     .summary = "Counts the subscribers of channels."},
    {.name = "shardchannels",
     .handler = Channels<Kind::kShardChannel>,
     .arity = -2,
     .flags = kLooks,
     .group = Group::kPubsub,
     .since = "7.0.0",
     .complexity = "O(N) where N is the number of active shard channels, and assuming constant "
                   "time pattern matching (relatively short shard channels).",
     .summary = "Lists the shard channels that have subscribers."},
    {.name = "shardnumsub",
     .handler = NumSub<Kind::kShardChannel>,
     .arity = -2,
     .flags = kLooks,
     .group = Group::kPubsub,
     .since = "7.0.0",
     .complexity = "O(N) for the SHARDNUMSUB subcommand, where N is the number of requested shard "
                   "channels",
     .summary = "Counts the subscribers of shard channels."},
};

constexpr CommandSpec kPubsubCommands[] = {
    {.name = "subscribe",
     .handler = Subscribe<Kind::kChannel>,
     .arity = -2,
     .flags = kListens,
     .group = Group::kPubsub,
     .since = "2.0.0",
     .complexity = "O(N) where N is the number of channels to subscribe to.",
     .summary = "Listens to channels.",
     .channels = {1, -1},
     .special = Special::kSubscribe},
    {.name = "unsubscribe",
     .handler = Unsubscribe<Kind::kChannel>,
     .arity = -1,
     .flags = kListens,
     .group = Group::kPubsub,
     .since = "2.0.0",
     .complexity = "O(N) where N is the number of clients already subscribed to a channel.",
     .summary = "Listens to channels no longer: to these, or to all.",
     .special = Special::kSubscribe},
    {.name = "psubscribe",
     .handler = Subscribe<Kind::kPattern>,
     .arity = -2,
     .flags = kListens,
     .group = Group::kPubsub,
     .since = "2.0.0",
     .complexity = "O(N) where N is the number of patterns the client is already subscribed to.",
     .summary = "Listens to all channels that match a pattern.",
     .channels = {1, -1, /*are_patterns=*/true},
     .special = Special::kSubscribe},
    {.name = "punsubscribe",
     .handler = Unsubscribe<Kind::kPattern>,
     .arity = -1,
     .flags = kListens,
     .group = Group::kPubsub,
     .since = "2.0.0",
     .complexity = "O(N+M) where N is the number of patterns the client is already subscribed and "
                   "M is the number of total patterns subscribed in the system (by any client).",
     .summary = "Listens to patterns no longer: to these, or to all.",
     .special = Special::kSubscribe},
    {.name = "ssubscribe",
     .handler = Subscribe<Kind::kShardChannel>,
     .arity = -2,
     .flags = kListens,
     .keys = {1, -1, 1},
     .group = Group::kPubsub,
     .since = "7.0.0",
     .complexity = "O(N) where N is the number of shard channels to subscribe to.",
     .summary = "Listens to shard channels.",
     .channels = {1, -1},
     .key_flags = kKeyNotKey,
     .special = Special::kSubscribe},
    {.name = "sunsubscribe",
     .handler = Unsubscribe<Kind::kShardChannel>,
     .arity = -1,
     .flags = kListens,
     .keys = {1, -1, 1},
     .group = Group::kPubsub,
     .since = "7.0.0",
     .complexity = "O(N) where N is the number of clients already subscribed to a shard channel.",
     .summary = "Listens to shard channels no longer: to these, or to all.",
     .key_flags = kKeyNotKey,
     .special = Special::kSubscribe},
    {.name = "publish",
     .handler = Publish<Kind::kChannel>,
     .arity = 3,
     .flags = kPublishes,
     .group = Group::kPubsub,
     .since = "2.0.0",
     .complexity = "O(N+M) where N is the number of clients subscribed to the receiving channel "
                   "and M is the total number of subscribed patterns (by any client).",
     .summary = "Sends a message to all who listen to a channel.",
     .channels = {1, 1},
     .special = Special::kPublish},
    {.name = "spublish",
     .handler = Publish<Kind::kShardChannel>,
     .arity = 3,
     .flags = kPublishes,
     .keys = {1, 1, 1},
     .group = Group::kPubsub,
     .since = "7.0.0",
     .complexity =
         "O(N) where N is the number of clients subscribed to the receiving shard channel.",
     .summary = "Sends a message to all who listen to a shard channel.",
     .channels = {1, 1},
     .key_flags = kKeyNotKey,
     .special = Special::kPublish},
    {.name = kLoggedPublish,
     .handler = ApplyPublish,
     .arity = 6,
     .flags = kWrite | kInternal | kAllStripes,
     .group = Group::kPubsub,
     .since = "7.0.0",
     .complexity = "O(N) where N is the number of receivers",
     .summary = "Delivers a message of a transaction on every node.",
     .special = Special::kPublish},
    {.name = "pubsub",
     .arity = -2,
     .group = Group::kPubsub,
     .since = "2.8.0",
     .complexity = "Depends on subcommand.",
     .summary = "A container for commands about channels.",
     .subcommands = kPubsubSubcommands},
    {.name = "monitor",
     .handler = Monitor,
     .arity = 1,
     .flags = kAdmin | kNoScript | kLoading | kStale | kCheap,
     .group = Group::kServer,
     .since = "1.0.0",
     .summary = "Listens to all commands that this server executes."},
};

}  // namespace

std::vector<std::string_view> LoggedPublishArgs(const Command& command, Args args,
                                                std::string_view receivers,
                                                std::string_view barrier) {
  const bool sharded = PublishedKind(command) == Kind::kShardChannel;
  return {kLoggedPublish, sharded ? kLoggedShardChannel : "channel", args[1], args[2], receivers,
          barrier};
}

std::span<const CommandSpec> PubsubCommands() { return kPubsubCommands; }

}  // namespace kiwi::commands
