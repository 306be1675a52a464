// XPENDING and XINFO: the state of streams and their consumer groups.
#include <algorithm>
#include <optional>
#include <string>
#include <vector>

#include "base/numbers.h"
#include "commands/core/budget.h"
#include "commands/core/spec.h"
#include "commands/types/stream_args.h"

namespace kiwi::commands {

using keyspace::Cow;
using keyspace::Object;
using keyspace::PendingEntry;
using keyspace::Stream;
using keyspace::StreamConsumer;
using keyspace::StreamEntry;
using keyspace::StreamGroup;
using keyspace::StreamId;
using keyspace::StreamOf;
using keyspace::StreamRange;
using protocol::ReplyWriter;

namespace {

// --- XPENDING ---

void ReplyPendingSummary(Context& ctx, const StreamGroup& group) {
  ctx.reply.Array(4);
  ctx.reply.Integer(static_cast<int64_t>(group.pending().size()));
  if (group.pending().empty()) {
    ctx.reply.Null();
    ctx.reply.Null();
    return ctx.reply.NullArray();
  }
  ReplyStreamId(ctx.reply, group.pending().front().id);
  ReplyStreamId(ctx.reply, group.pending().back().id);
  Spend(ctx.budget, {.work = static_cast<int64_t>(group.consumers().size()) * kElementWork / 10});
  size_t count = 0;
  group.consumers().ForEach(
      [&](const Cow<StreamConsumer>& consumer) { count += !consumer->pending.empty(); });
  ctx.reply.Array(count);
  group.consumers().ForEach([&](const Cow<StreamConsumer>& consumer) {
    if (consumer->pending.empty()) return;
    ctx.reply.Array(2);
    ctx.reply.Bulk(*consumer->name);
    ctx.reply.BulkInteger(static_cast<int64_t>(consumer->pending.size()));
  });
}

struct PendingArgs {
  int64_t min_idle_ms = 0;
  StreamRange range;
  std::string_view consumer;
  bool has_consumer = false;
};

bool ParsePending(Context& ctx, PendingArgs* pending) {
  size_t at = 3;
  if (EqualsIgnoreCase(ctx.args[at], "idle")) {
    if (!IntArg(ctx, ctx.args[4], &pending->min_idle_ms)) return false;
    if (ctx.args.size() < 8) {
      ctx.reply.Error(kSyntaxError);
      return false;
    }
    at += 2;
  }
  int64_t count = 0;
  if (!IntArg(ctx, ctx.args[at + 2], &count)) return false;
  pending->range.limit = static_cast<uint64_t>(std::max<int64_t>(count, 0));
  pending->has_consumer = at + 3 < ctx.args.size();
  if (pending->has_consumer) pending->consumer = ctx.args[at + 3];
  return StreamIntervalArg(ctx, ctx.args[at], ctx.args[at + 1], &pending->range);
}

void ReplyPending(Context& ctx, const StreamGroup& group, const PendingArgs& args) {
  std::vector<const PendingEntry*> found;
  // False: no more are wanted.
  const auto take = [&](const PendingEntry& entry) {
    if (found.size() >= args.range.limit || entry.id > args.range.to) return false;
    Spend(ctx.budget, {.work = kElementWork / 10});
    if (ctx.display_ms() - entry.delivered_ms >= args.min_idle_ms) found.push_back(&entry);
    return true;
  };
  if (args.has_consumer) {
    const StreamConsumer* const consumer = group.FindConsumer(args.consumer);
    if (consumer == nullptr) return ctx.reply.Array(0);
    consumer->pending.VisitFrom(
        args.range.from, [&](const StreamId& id) { return take(*group.pending().Find(id)); });
  } else {
    group.pending().VisitFrom(args.range.from, take);
  }
  ctx.reply.Array(found.size());
  for (const PendingEntry* const entry : found) {
    ctx.reply.Array(4);
    ReplyStreamId(ctx.reply, entry->id);
    ctx.reply.Bulk(*entry->consumer);
    ctx.reply.Integer(ShownIdleMs(ctx, entry->delivered_ms));
    ctx.reply.Integer(static_cast<int64_t>(entry->deliveries));
  }
}

void Xpending(Context& ctx) {
  const size_t argc = ctx.args.size();
  if (argc != 3 && (argc < 6 || argc > 9)) return ctx.reply.Error(kSyntaxError);
  PendingArgs args;
  if (argc > 3 && !ParsePending(ctx, &args)) return;
  const Stream* stream = nullptr;
  const StreamGroup* group = nullptr;
  if (!FindStreamGroup(ctx, ctx.args[1], ctx.args[2], &stream, &group)) return;
  argc == 3 ? ReplyPendingSummary(ctx, *group) : ReplyPending(ctx, *group, args);
}

// --- XINFO ---

bool FindStreamToDescribe(Context& ctx, const Stream** stream) {
  const Object* object = ctx.db.Find(ctx.args[2]);
  if (object == nullptr) {
    ctx.reply.Error(kNoSuchKey);
    return false;
  }
  if (!FindOfType(ctx, ctx.args[2], keyspace::Type::kStream, &object)) return false;
  *stream = &StreamOf(*object);
  return true;
}

void ReplyNumber(ReplyWriter& reply, std::string_view name, int64_t number) {
  reply.Bulk(name);
  reply.Integer(number);
}

// Answers how far a group has read; null where that is unknown.
void ReplyProgress(ReplyWriter& reply, const Stream& stream, const StreamGroup& group) {
  const auto reply_known = [&](std::string_view name, std::optional<int64_t> number) {
    reply.Bulk(name);
    number ? reply.Integer(*number) : reply.Null();
  };
  const bool known = group.entries_read != StreamGroup::kUnknown;
  reply_known("entries-read", known ? std::optional(group.entries_read) : std::nullopt);
  reply_known("lag", stream.Lag(group));
}

void ReplyId(ReplyWriter& reply, std::string_view name, StreamId id) {
  reply.Bulk(name);
  ReplyStreamId(reply, id);
}

void ReplyName(ReplyWriter& reply, std::string_view name) {
  reply.Bulk("name");
  reply.Bulk(name);
}

void InfoConsumers(Context& ctx) {
  const Stream* stream = nullptr;
  if (!FindStreamToDescribe(ctx, &stream)) return;
  const StreamGroup* const group = stream->FindGroup(ctx.args[3]);
  if (group == nullptr) return ctx.reply.Error(NoSuchGroupError(ctx.args[2], ctx.args[3]));
  ctx.reply.Array(group->consumers().size());
  group->consumers().ForEach([&](const Cow<StreamConsumer>& consumer) {
    ctx.reply.Map(4);
    ReplyName(ctx.reply, *consumer->name);
    ReplyNumber(ctx.reply, "pending", static_cast<int64_t>(consumer->pending.size()));
    ReplyNumber(ctx.reply, "idle", ShownIdleMs(ctx, consumer->seen_ms));
    const bool never = consumer->active_ms == StreamConsumer::kNever;
    ReplyNumber(ctx.reply, "inactive", never ? -1 : ShownIdleMs(ctx, consumer->active_ms));
  });
}

void InfoGroups(Context& ctx) {
  const Stream* stream = nullptr;
  if (!FindStreamToDescribe(ctx, &stream)) return;
  ctx.reply.Array(stream->groups().size());
  stream->groups().ForEach([&](const Cow<StreamGroup>& group) {
    ctx.reply.Map(6);
    ReplyName(ctx.reply, group->name);
    ReplyNumber(ctx.reply, "consumers", static_cast<int64_t>(group->consumers().size()));
    ReplyNumber(ctx.reply, "pending", static_cast<int64_t>(group->pending().size()));
    ReplyId(ctx.reply, "last-delivered-id", group->last_id);
    ReplyProgress(ctx.reply, *stream, *group);
  });
}

// One group of XINFO STREAM FULL, with up to `limit` pending entries of it and of each consumer.
void ReplyWholeGroup(Context& ctx, const Stream& stream, const StreamGroup& group, uint64_t limit) {
  ReplyWriter& reply = ctx.reply;
  reply.Map(7);
  ReplyName(reply, group.name);
  ReplyId(reply, "last-delivered-id", group.last_id);
  ReplyProgress(reply, stream, group);
  ReplyNumber(reply, "pel-count", static_cast<int64_t>(group.pending().size()));
  reply.Bulk("pending");
  uint64_t left = std::min<uint64_t>(limit, group.pending().size());
  reply.Array(left);
  group.pending().VisitFrom(StreamId(), [&](const PendingEntry& entry) {
    if (left-- == 0) return false;
    reply.Array(4);
    ReplyStreamId(reply, entry.id);
    reply.Bulk(*entry.consumer);
    reply.Integer(ShownUnixMs(ctx, entry.delivered_ms));
    reply.Integer(static_cast<int64_t>(entry.deliveries));
    return true;
  });
  reply.Bulk("consumers");
  reply.Array(group.consumers().size());
  group.consumers().ForEach([&](const Cow<StreamConsumer>& consumer) {
    reply.Map(5);
    ReplyName(reply, *consumer->name);
    ReplyNumber(reply, "seen-time", ShownUnixMs(ctx, consumer->seen_ms));
    const bool never = consumer->active_ms == StreamConsumer::kNever;
    ReplyNumber(reply, "active-time", never ? -1 : ShownUnixMs(ctx, consumer->active_ms));
    ReplyNumber(reply, "pel-count", static_cast<int64_t>(consumer->pending.size()));
    reply.Bulk("pending");
    left = std::min<uint64_t>(limit, consumer->pending.size());
    reply.Array(left);
    consumer->pending.VisitFrom(StreamId(), [&](const StreamId& id) {
      if (left-- == 0) return false;
      const PendingEntry& entry = *group.pending().Find(id);
      reply.Array(3);
      ReplyStreamId(reply, id);
      reply.Integer(ShownUnixMs(ctx, entry.delivered_ms));
      reply.Integer(static_cast<int64_t>(entry.deliveries));
      return true;
    });
  });
}

void ReplyEdge(ReplyWriter& reply, std::string_view name, const Stream& stream, bool last) {
  reply.Bulk(name);
  if (stream.size() == 0) return reply.Null();
  stream.ForEach({.limit = 1, .reverse = last},
                 [&](const StreamEntry& entry) { ReplyStreamEntry(reply, entry); });
}

// Reads [FULL [COUNT count]]. False: the error is written.
bool ParseFull(Context& ctx, bool* full, uint64_t* limit) {
  constexpr int64_t kDefault = 10;
  const Args options = ctx.args.subspan(3);
  *full = !options.empty();
  *limit = kDefault;
  if (!*full) return true;
  const bool valid = (options.size() == 1 || options.size() == 3) &&
                     EqualsIgnoreCase(options[0], "full") &&
                     (options.size() == 1 || EqualsIgnoreCase(options[1], "count"));
  if (!valid) {
    ReplySubcommandError(ctx, "XINFO");
    return false;
  }
  if (options.size() == 1) return true;
  int64_t count = 0;
  if (!IntArg(ctx, options[2], &count)) return false;
  if (count >= 0) *limit = count == 0 ? UINT64_MAX : static_cast<uint64_t>(count);
  return true;
}

void InfoStream(Context& ctx) {
  const Stream* found = nullptr;
  if (!FindStreamToDescribe(ctx, &found)) return;
  bool full = false;
  uint64_t limit = 0;
  if (!ParseFull(ctx, &full, &limit)) return;
  const Stream& stream = *found;
  const auto leaves = static_cast<int64_t>(stream.leaf_count());
  ctx.reply.Map(full ? 9 : 10);
  ReplyNumber(ctx.reply, "length", static_cast<int64_t>(stream.size()));
  // There is no radix tree: these are the leaves, and about the nodes that Redis would have for them.
  ReplyNumber(ctx.reply, "radix-tree-keys", leaves);
  ReplyNumber(ctx.reply, "radix-tree-nodes", std::max<int64_t>(2 * leaves, 1));
  ReplyId(ctx.reply, "last-generated-id", stream.last_id);
  ReplyId(ctx.reply, "max-deleted-entry-id", stream.max_deleted_id);
  ReplyNumber(ctx.reply, "entries-added", static_cast<int64_t>(stream.entries_added));
  ReplyId(ctx.reply, "recorded-first-entry-id", stream.first_entry());
  if (!full) {
    ReplyNumber(ctx.reply, "groups", static_cast<int64_t>(stream.groups().size()));
    ReplyEdge(ctx.reply, "first-entry", stream, /*last=*/false);
    ReplyEdge(ctx.reply, "last-entry", stream, /*last=*/true);
    return;
  }
  ctx.reply.Bulk("entries");
  if (!ReplyStreamRange(ctx, stream, {.limit = limit})) return;
  ctx.reply.Bulk("groups");
  ctx.reply.Array(stream.groups().size());
  stream.groups().ForEach(
      [&](const Cow<StreamGroup>& group) { ReplyWholeGroup(ctx, stream, *group, limit); });
}

// --- specs ---

constexpr CommandSpec kXinfoSubcommands[] = {
    Spec("consumers", InfoConsumers, 4, kReadOnly, SubcommandKey(kKeyRO | kKeyAccess),
         {"key group", "5.0.0", "O(N) where N is the number of consumers",
          "Lists the consumers of a group."},
         {.tips = kAnyReply, .cost = NoCost}),
    Spec("groups", InfoGroups, 3, kReadOnly, SubcommandKey(kKeyRO | kKeyAccess),
         {"key", "5.0.0", "O(N) where N is the number of groups",
          "Lists the consumer groups of a stream."},
         {.cost = NoCost}),
    Help("5.0.0"),
    Spec("stream", InfoStream, -3, kReadOnly, SubcommandKey(kKeyRO | kKeyAccess),
         {"key [FULL [COUNT count]]", "5.0.0", "O(1), and O(N) for N entries that FULL answers",
          "Returns what is known of a stream."},
         {.cost = NoCost}),
};

constexpr CommandSpec kStreamInfoCommands[] = {
    Spec("xinfo", nullptr, -2, 0, kNoKeys,
         {"", "5.0.0", "Depends on the subcommand",
          "Tells about streams and their consumer groups."},
         {.subcommands = kXinfoSubcommands}),
    Spec("xpending", Xpending, -3, kReadOnly, kReadsKey,
         {"key group [[IDLE min-idle-time] start-id end-id count [consumer]]", "5.0.0",
          "O(log(N)+M) where M is the number of entries returned or left out",
          "Returns what is pending in a consumer group."},
         {.tips = kAnyReply, .cost = NoCost}),
};

}  // namespace

Family StreamInfoCommands() { return {Group::kStream, kStreamInfoCommands}; }

}  // namespace kiwi::commands
