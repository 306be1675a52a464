// SUBSCRIBE, PUBLISH and their variants, PUBSUB, and MONITOR, which is a subscription too.
#include <array>
#include <string>

#include "base/numbers.h"
#include "commands/core/args.h"
#include "commands/core/pubsub_view.h"
#include "commands/core/server_view.h"
#include "commands/core/session_view.h"
#include "commands/core/spec.h"

namespace kiwi::commands {
namespace {

using Kind = SubscriptionKind;

struct Words {
  std::string_view subscribe;
  std::string_view unsubscribe;
};
constexpr std::array<Words, kSubscriptionKinds> kWords = {
    {{"subscribe", "unsubscribe"}, {"psubscribe", "punsubscribe"}, {"ssubscribe", "sunsubscribe"}}};

// Returns the subscription count for a subscribe or unsubscribe reply. Channels and patterns are
// counted together, and shard channels separately.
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

// Ends one subscription, and writes its reply. `name` is null if there was nothing to unsubscribe
// from.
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

// Runs without a server if it comes from the log.
template <Kind kKind>
void Publish(Context& ctx) {
  const uint64_t receivers =
      ctx.server != nullptr ? ctx.server->pubsub->Publish(kKind, ctx.args[1], ctx.args[2])
                            : ctx.keyspace.TellPublished(kKind == Kind::kShardChannel, ctx.args[1],
                                                         ctx.args[2], /*counts=*/true);
  ctx.reply.Integer(static_cast<int64_t>(receivers));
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

void Monitor(Context& ctx) {
  if (ctx.session->in_transaction()) {
    return ctx.reply.Error("ERR MONITOR isn't allowed for DENY BLOCKING client");
  }
  // As in Redis, a repeated MONITOR gets no reply.
  if (ctx.session->subscriptions().Monitor()) ctx.reply.Ok();
}

constexpr Flags kListens = kPubsub | kNoScript | kLoading | kStale | kCheap | kWhileSubscribed;
constexpr Flags kPublishes = kPubsub | kLoading | kStale | kFast | kMayReplicate;
constexpr Flags kInspects = kPubsub | kLoading | kStale;

constexpr CommandSpec kPubsubSubcommands[] = {
    Spec("channels", Channels<Kind::kChannel>, -2, kInspects, kNoKeys,
         {"[pattern]", "2.8.0",
          "O(N) where N is the number of active channels, and assuming constant time pattern "
          "matching (relatively short channels and patterns)",
          "Lists the channels that have subscribers."}),
    Help("6.2.0"),
    Spec("numpat", NumPat, 2, kInspects, kNoKeys,
         {"", "2.8.0", "O(1)", "Counts the patterns that have subscribers."}),
    Spec("numsub", NumSub<Kind::kChannel>, -2, kInspects, kNoKeys,
         {"[channel...]", "2.8.0",
          "O(N) for the NUMSUB subcommand, where N is the number of requested channels",
          "Counts the subscribers of channels."}),
    Spec("shardchannels", Channels<Kind::kShardChannel>, -2, kInspects, kNoKeys,
         {"[pattern]", "7.0.0",
          "O(N) where N is the number of active shard channels, and assuming constant time pattern "
          "matching (relatively short shard channels).",
          "Lists the shard channels that have subscribers."}),
    Spec("shardnumsub", NumSub<Kind::kShardChannel>, -2, kInspects, kNoKeys,
         {"[channel...]", "7.0.0",
          "O(N) for the SHARDNUMSUB subcommand, where N is the number of requested shard channels",
          "Counts the subscribers of shard channels."}),
};

constexpr CommandSpec kPubsubCommands[] = {
    Spec("subscribe", Subscribe<Kind::kChannel>, -2, kListens, kNoKeys,
         {"channel...", "2.0.0", "O(N) where N is the number of channels to subscribe to.",
          "Subscribes to channels."},
         {.channels = {1, -1}, .special = Special::kSubscribe}),
    Spec("unsubscribe", Unsubscribe<Kind::kChannel>, -1, kListens, kNoKeys,
         {"[channel...]", "2.0.0",
          "O(N) where N is the number of clients already subscribed to a channel.",
          "Unsubscribes from the given channels, or from all."},
         {.special = Special::kSubscribe}),
    Spec("psubscribe", Subscribe<Kind::kPattern>, -2, kListens, kNoKeys,
         {"pattern...", "2.0.0",
          "O(N) where N is the number of patterns the client is already subscribed to.",
          "Subscribes to all channels that match a pattern."},
         {.channels = {1, -1, /*are_patterns=*/true}, .special = Special::kSubscribe}),
    Spec("punsubscribe", Unsubscribe<Kind::kPattern>, -1, kListens, kNoKeys,
         {"[pattern...]", "2.0.0",
          "O(N+M) where N is the number of patterns the client is already subscribed and M is the "
          "number of total patterns subscribed in the system (by any client).",
          "Unsubscribes from the given patterns, or from all."},
         {.special = Special::kSubscribe}),
    Spec("ssubscribe", Subscribe<Kind::kShardChannel>, -2, kListens, AllKeys(kKeyNotKey),
         {"channel...", "7.0.0", "O(N) where N is the number of shard channels to subscribe to.",
          "Subscribes to shard channels."},
         {.channels = {1, -1}, .special = Special::kSubscribe}),
    Spec("sunsubscribe", Unsubscribe<Kind::kShardChannel>, -1, kListens, AllKeys(kKeyNotKey),
         {"[channel...]", "7.0.0",
          "O(N) where N is the number of clients already subscribed to a shard channel.",
          "Unsubscribes from the given shard channels, or from all."},
         {.special = Special::kSubscribe}),
    Spec("publish", Publish<Kind::kChannel>, 3, kPublishes, kNoKeys,
         {"channel message", "2.0.0",
          "O(N+M) where N is the number of clients subscribed to the receiving channel and M is "
          "the total number of subscribed patterns (by any client).",
          "Sends a message to all subscribers of a channel."},
         {.channels = {1, 1}, .special = Special::kPublish}),
    Spec("spublish", Publish<Kind::kShardChannel>, 3, kPublishes, OneKey(kKeyNotKey),
         {"channel message", "7.0.0",
          "O(N) where N is the number of clients subscribed to the receiving shard channel.",
          "Sends a message to all subscribers of a shard channel."},
         {.channels = {1, 1}, .special = Special::kPublish}),
    Container("pubsub", kPubsubSubcommands, "2.8.0", "A container for commands about channels."),
    Spec("monitor", Monitor, 1, kAdmin | kNoScript | kLoading | kStale | kCheap, kNoKeys,
         {"", "1.0.0", "", "Streams every command that this server executes to the connection."},
         {.group = Group::kServer}),
};

}  // namespace

Family PubsubCommands() { return {Group::kPubsub, kPubsubCommands}; }

}  // namespace kiwi::commands
