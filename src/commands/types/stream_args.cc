#include "commands/types/stream_args.h"

#include <algorithm>
#include <memory>
#include <utility>
#include <vector>

#include "base/numbers.h"
#include "commands/core/deferred_reply.h"
#include "commands/core/key_events.h"
#include "commands/types/effects.h"
#include "keyspace/old_rules.h"

namespace kiwi::commands {

using keyspace::Stream;
using keyspace::StreamEntries;
using keyspace::StreamEntry;
using keyspace::StreamGroup;
using keyspace::StreamId;
using keyspace::StreamRange;
using resp::ReplyWriter;

namespace {

constexpr size_t kMaxIdChars = 127;
constexpr std::string_view kNoIdBefore = "ERR invalid end ID for the interval";
constexpr std::string_view kNoIdAfter = "ERR invalid start ID for the interval";

// Parses the start or end of an id range.
bool EndArg(Context& ctx, std::string_view text, uint64_t missing_seq, StreamId* id,
            bool* excluded) {
  *excluded = text.size() > 1 && text[0] == '(';
  if (*excluded) text.remove_prefix(1);
  if (ParseStreamId(text, id, {.missing_seq = missing_seq, .may_be_end = !*excluded})) return true;
  ctx.reply.Error(kInvalidStreamId);
  return false;
}

void WriteRange(ReplyWriter& reply, const StreamEntries& entries, const StreamRange& range,
                uint64_t count) {
  reply.Array(static_cast<size_t>(count));
  entries.ForEach(range, [&](const StreamEntry& entry) { ReplyStreamEntry(reply, entry); });
}

}  // namespace

bool ParseStreamId(std::string_view text, StreamId* id, StreamIdForm form) {
  if (text.size() > kMaxIdChars) return false;
  text = UpToNul(text);
  if (text == "-" || text == "+") {
    *id = text == "-" ? StreamId() : StreamId::Max();
    return form.may_be_end;
  }
  const size_t dash = text.find('-');
  if (!ParseLenientUint64(text.substr(0, dash), &id->ms)) return false;
  id->seq = form.missing_seq;
  if (dash == std::string_view::npos) return true;
  const std::string_view seq = text.substr(dash + 1);
  if (form.any_seq != nullptr && seq == "*") {
    *form.any_seq = true;
    id->seq = 0;
    return true;
  }
  return ParseLenientUint64(seq, &id->seq);
}

StreamId NextStreamId(ArgParser& parser, StreamIdForm form) {
  StreamId id;
  parser.Require(ParseStreamId(parser.Next(), &id, form), kInvalidStreamId);
  return id;
}

bool StreamIdArg(Context& ctx, std::string_view text, StreamId* id) {
  if (ParseStreamId(text, id)) return true;
  ctx.reply.Error(kInvalidStreamId);
  return false;
}

bool StreamStartArg(Context& ctx, std::string_view from, StreamId* start) {
  bool excluded = false;
  if (!EndArg(ctx, from, 0, start, &excluded)) return false;
  if (!excluded || start->Increment()) return true;
  ctx.reply.Error(kNoIdAfter);
  return false;
}

bool StreamIntervalArg(Context& ctx, std::string_view from, std::string_view to,
                       StreamRange* range) {
  bool excluded = false;
  if (!StreamStartArg(ctx, from, &range->from)) return false;
  if (!EndArg(ctx, to, UINT64_MAX, &range->to, &excluded)) return false;
  if (!excluded || range->to.Decrement()) return true;
  ctx.reply.Error(kNoIdBefore);
  return false;
}

// --- replies ---

void ReplyStreamId(ReplyWriter& reply, StreamId id) {
  char text[2 * kMaxInt64Chars + 1];
  char* end = std::to_chars(text, text + kMaxInt64Chars, id.ms).ptr;
  *end++ = '-';
  end = std::to_chars(end, end + kMaxInt64Chars, id.seq).ptr;
  reply.Bulk({text, static_cast<size_t>(end - text)});
}

std::string StreamIdText(StreamId id) {
  return std::to_string(id.ms) + "-" + std::to_string(id.seq);
}

void ReplyStreamEntry(ReplyWriter& reply, const StreamEntry& entry, size_t extra) {
  reply.Array(2 + extra);
  ReplyStreamId(reply, entry.id);
  reply.Array(2 * entry.field_count);
  entry.ForEach([&](std::string_view field, std::string_view value) {
    reply.Bulk(field);
    reply.Bulk(value);
  });
}

bool ReplyStreamRange(Context& ctx, const StreamEntries& entries, const StreamRange& range) {
  const uint64_t count = entries.Count(range);
  const size_t bytes = count == 0 ? 0 : entries.memory_bytes() / entries.size() * count;
  if (!IsLongRead(ctx, count, bytes)) {
    WriteRange(ctx.reply, entries, range, count);
    return true;
  }
  if (ctx.deferred->dropped()) return true;
  if (!ctx.deferred->Accepts()) return false;
  // Copying the entries is cheap, because the copy shares its leaves with the stream.
  const auto held = std::make_shared<StreamEntries>(entries);
  ctx.deferred->Add(ctx.reply, bytes, [held, range, count](ReplyWriter& reply) {
    WriteRange(reply, *held, range, count);
    return true;
  });
  return true;
}

// --- groups ---

std::string NoGroupError(std::string_view key, std::string_view group, std::string_view suffix) {
  return "NOGROUP No such key '" + std::string(UpToNul(key)) + "' or consumer group '" +
         std::string(UpToNul(group)) + "'" + std::string(suffix);
}

std::string NoSuchGroupError(std::string_view key, std::string_view group) {
  return "NOGROUP No such consumer group '" + std::string(UpToNul(group)) + "' for key name '" +
         std::string(UpToNul(key)) + "'";
}

bool FindStreamGroup(Context& ctx, std::string_view key, std::string_view name,
                     const Stream** stream, const StreamGroup** group) {
  const keyspace::Object* object = nullptr;
  if (!FindOfType(ctx, key, keyspace::Type::kStream, &object)) return false;
  *stream = object == nullptr ? nullptr : &StreamOf(*object);
  *group = object == nullptr ? nullptr : (*stream)->FindGroup(name);
  if (*group != nullptr) return true;
  ctx.reply.Error(NoGroupError(key, name));
  return false;
}

SeenConsumer SeeConsumer(Context& ctx, keyspace::StreamGroup& group, std::string_view name) {
  const bool created = group.FindConsumer(name) == nullptr;
  if (created) {
    ReportEvents(ctx, {'t', "xgroup-createconsumer"});
    constexpr int64_t kConsumerBytes = 384;  // Includes the start of its pending list.
    const int64_t extra = Follows(ctx.db, keyspace::old::kCheapGrowth) ? 0 : kConsumerBytes;
    Spend(ctx.budget, {.growth = ElementGrowth(name.size()) + extra});
  }
  return {group.SeeConsumer(name, ctx.now_ms()), created};
}

void NoteForIds(const Context& ctx, std::initializer_list<std::string_view> head,
                std::span<const StreamId> ids, Args tail) {
  constexpr size_t kHeadBytesPerId = 128;
  size_t head_bytes = 0;
  for (const std::string_view word : head) head_bytes += word.size();
  while (!ids.empty() && WantsEffects(ctx)) {
    const size_t count = std::min(ids.size(), 1 + head_bytes / kHeadBytesPerId);
    std::vector<std::string> command(head.begin(), head.end());
    for (const StreamId id : ids.first(count)) command.push_back(StreamIdText(id));
    command.insert(command.end(), tail.begin(), tail.end());
    AppendEffect(*ctx.db.access().cause, std::move(command));
    ids = ids.subspan(count);
  }
}

void NoteGroupPosition(const Context& ctx, std::string_view key,
                       const keyspace::StreamGroup& group) {
  NoteEffect(ctx, "xgroup", "SETID", key, group.name, StreamIdText(group.last_id), "ENTRIESREAD",
             std::to_string(group.entries_read));
}

void NotePending(const Context& ctx, std::string_view key, const keyspace::StreamGroup& group,
                 const SeenConsumer& seen, std::span<const StreamId> ids) {
  if (!WantsEffects(ctx)) return;
  const std::string_view consumer = *seen.consumer.name;
  if (ids.empty() && seen.created) {
    NoteEffect(ctx, "xgroup", "createconsumer", key, group.name, consumer);
  }
  NoteClaims(ctx, key, group, consumer, ids);
}

void NoteClaims(const Context& ctx, std::string_view key, const keyspace::StreamGroup& group,
                std::string_view consumer, std::span<const StreamId> ids) {
  const auto time_and_count = [&](StreamId id) {
    const keyspace::PendingEntry& entry = *group.pending().Find(id);
    return std::pair(entry.released() ? 0 : ShownUnixMs(ctx, entry.delivered_ms), entry.deliveries);
  };
  while (!ids.empty() && WantsEffects(ctx)) {
    const auto shared = time_and_count(ids.front());
    size_t count = 1;
    while (count < ids.size() && time_and_count(ids[count]) == shared) ++count;
    const std::string time = std::to_string(shared.first);
    const std::string deliveries = std::to_string(shared.second);
    const std::string last_id = StreamIdText(group.last_id);
    const std::string_view options[] = {"TIME",  time,     "RETRYCOUNT", deliveries,
                                        "FORCE", "JUSTID", "LASTID",     last_id};
    NoteForIds(ctx, {"xclaim", key, group.name, consumer, "0"}, ids.first(count), options);
    ids = ids.subspan(count);
  }
}

void SpendOnLookups(Context& ctx, size_t count) {
  if (ctx.script != nullptr && !Follows(ctx.db, keyspace::old::kCheapLookups))
    Spend(ctx.budget, {.work = static_cast<int64_t>(count) * 2 * kElementWork});
}

}  // namespace kiwi::commands
