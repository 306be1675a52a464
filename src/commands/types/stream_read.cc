// XREAD and XREADGROUP. The handlers never wait (core/blocking.h).
#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <optional>
#include <string>
#include <vector>

#include "base/thresholds.h"
#include "commands/core/blocking.h"
#include "commands/core/budget.h"
#include "commands/core/spec.h"
#include "commands/types/effects.h"
#include "commands/types/stream_args.h"

namespace kiwi::commands {

using keyspace::Db;
using keyspace::Object;
using keyspace::Stream;
using keyspace::StreamConsumer;
using keyspace::StreamEntry;
using keyspace::StreamGroup;
using keyspace::StreamId;
using keyspace::StreamLookup;
using keyspace::StreamOf;
using keyspace::StreamRange;
using keyspace::StreamWriter;

namespace {

constexpr StreamId kUndelivered = StreamId::Max();  // ">"
// A read that finds nothing is logged only if its consumer was last seen at least this long ago.
constexpr int64_t kSeenPrecisionMs = 1000;

struct ReadArgs {
  bool grouped = false;  // XREADGROUP
  std::string_view group = {};
  std::string_view consumer = {};
  std::optional<int64_t> block_ms = {};
  uint64_t limit = UINT64_MAX;
  bool acknowledged = false;  // NOACK: delivered entries do not become pending.
  size_t keys_at = 0;
  Args keys = {};
  Args ids = {};
  std::string error = {};
};

int64_t NextBlockMs(ArgParser& parser) {
  const int64_t timeout_ms = parser.Int("ERR timeout is not an integer or out of range");
  parser.Require(timeout_ms >= 0, "ERR timeout is negative");
  parser.Require(timeout_ms <= kTimeoutMsMax, kTimeoutOutOfRange);
  return timeout_ms;
}

// Parses the keys and ids after STREAMS.
void ParseStreams(ArgParser& parser, ReadArgs* read) {
  const Args rest = parser.rest();
  if (rest.size() % 2 != 0) {
    return parser.Fail(fmt::format(
        "ERR Unbalanced '{}' list of streams: for each stream key an ID or '{}' must be specified.",
        read->grouped ? "xreadgroup" : "xread", read->grouped ? '>' : '$'));
  }
  read->keys_at = parser.position();
  read->keys = rest.first(rest.size() / 2);
  read->ids = rest.subspan(rest.size() / 2);
  parser.Require(!read->grouped || read->group.data() != nullptr,
                 "ERR Missing GROUP option for XREADGROUP");
}

// Parses all arguments. Finds the keys even after an option with a wrong value.
ReadArgs ParseRead(Args args, bool grouped) {
  ReadArgs read = {.grouped = grouped};
  ArgParser parser(args, 1);
  const auto eat_group_option = [&](std::string_view word, std::string_view name, size_t values) {
    if (!parser.Eat(word, values)) return false;
    if (!grouped) {
      parser.Fail(fmt::format(
          "ERR The {} option is only supported by XREADGROUP. You called XREAD instead.", name));
    }
    return true;
  };
  for (;;) {
    if (parser.Eat("block", 1)) {
      read.block_ms = NextBlockMs(parser);
    } else if (parser.Eat("count", 1)) {
      const int64_t count = parser.Int();
      read.limit = count > 0 ? static_cast<uint64_t>(count) : UINT64_MAX;
    } else if (eat_group_option("group", "GROUP", 2)) {
      read.group = parser.Next();
      read.consumer = parser.Next();
    } else if (eat_group_option("noack", "NOACK", 0)) {
      read.acknowledged = true;
    } else {
      break;
    }
  }
  parser.Eat("streams", 1) ? ParseStreams(parser, &read) : parser.Fail();
  read.error = parser.error();
  return read;
}

template <bool kGrouped>
bool FindStreamKeys(Args args, std::vector<int>* positions) {
  const ReadArgs read = ParseRead(args, kGrouped);
  for (size_t i = 0; i < read.keys.size(); ++i) {
    positions->push_back(static_cast<int>(read.keys_at + i));
  }
  return !read.keys.empty();
}

template <bool kGrouped>
bool AsksForFewEntries(Args args) {
  return ParseRead(args, kGrouped).limit <= kShortCount;
}

template <bool kGrouped>
std::optional<int64_t> BlockMs(Args args) {
  const ReadArgs read = ParseRead(args, kGrouped);
  return read.error.empty() ? read.block_ms : std::nullopt;
}

// Resolves "$" and "+". Returns false for any other text.
bool MomentId(std::string_view text, const Stream* stream, StreamId* id) {
  text = UpToNul(text);
  if (text != "$" && text != "+") return false;
  const bool from_start = stream == nullptr || (text == "+" && stream->size() == 0);
  *id = from_start ? StreamId() : stream->last_id;
  if (text == "+" && !from_start) id->Decrement();  // The reply starts with the last entry.
  return true;
}

// Finds the id after which the i-th stream is read. Returns the text of an error, or an empty
// string.
std::string ResolveId(const ReadArgs& read, size_t i, const Object* object, StreamId* id) {
  if (object != nullptr && object->type() != keyspace::Type::kStream)
    return std::string(kWrongType);
  const Stream* const stream = object == nullptr ? nullptr : &StreamOf(*object);
  const std::string_view text = UpToNul(read.ids[i]);
  if (read.grouped) {
    if (stream == nullptr || stream->FindGroup(read.group) == nullptr) {
      return NoGroupError(read.keys[i], read.group, " in XREADGROUP with GROUP option");
    }
    if (text == "$" || text == "+") {
      return fmt::format(
          "ERR The {0} ID is meaningless in the context of XREADGROUP: you want to read the "
          "history of this consumer by specifying a proper ID, or use the > ID to get new "
          "messages. The {0} ID would just return an empty result set.",
          text);
    }
    *id = kUndelivered;
    if (text == ">") return {};
  } else {
    if (MomentId(text, stream, id)) return {};
    if (text == ">") {
      return "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> "
             "<consumer> option.";
    }
  }
  return ParseStreamId(read.ids[i], id) ? std::string() : std::string(kInvalidStreamId);
}

// Returns true if the reply has an element for this stream.
bool HasEntries(const ReadArgs& read, const Stream& stream, StreamId after) {
  if (!read.grouped) return stream.size() > 0 && stream.last_entry() > after;
  if (after != kUndelivered) return true;  // The consumer's history, even if it is empty.
  return stream.size() > 0 && stream.last_entry() > stream.FindGroup(read.group)->last_id;
}

// Returns true if the call must run: to return entries, to create its consumer, or to note that the
// consumer is alive.
bool HasWork(const ReadArgs& read, const Db& db, const Stream& stream, StreamId after) {
  if (HasEntries(read, stream, after)) return true;
  if (!read.grouped) return false;
  const StreamConsumer* const consumer = stream.FindGroup(read.group)->FindConsumer(read.consumer);
  return consumer == nullptr || consumer->seen_ms <= db.display_ms() - kSeenPrecisionMs;
}

template <bool kGrouped>
bool IsReady(Args args, const Db& db) {
  const ReadArgs read = ParseRead(args, kGrouped);
  if (!read.error.empty() || !read.block_ms) return true;
  for (size_t i = 0; i < read.keys.size(); ++i) {
    const Object* const object = db.FindNoTouch(read.keys[i]);
    StreamId id;
    if (!ResolveId(read, i, object, &id).empty()) return true;
    if (object != nullptr && HasWork(read, db, StreamOf(*object), id)) return true;
  }
  return false;
}

// The reply for one stream.
struct StreamResult {
  bool any = false;
  StreamRange range;
  std::optional<std::vector<StreamId>> history;  // Pending entries, in place of the range.
};

// --- XREADGROUP ---

// Delivers the next entries that no consumer of the group has received yet.
StreamRange Deliver(Context& ctx, const ReadArgs& read, size_t i, const Stream& stream,
                    StreamGroup& group, const SeenConsumer& seen) {
  StreamConsumer& consumer = seen.consumer;
  StreamRange range{.from = group.last_id, .limit = read.limit};
  range.from.Increment();
  std::vector<StreamId> delivered;
  stream.ForEach(range, [&](const StreamEntry& entry) {
    stream.NoteRead(group, entry.id);
    Spend(ctx.budget, CostOfPending(read.consumer, !read.acknowledged));
    if (read.acknowledged) return;
    consumer.active_ms = ctx.now_ms();
    if (WantsEffects(ctx)) delivered.push_back(entry.id);
    keyspace::PendingEntry& pending = group.Assign(entry.id, consumer);
    pending.delivered_ms = ctx.now_ms();
    pending.deliveries = 1;
  });
  range.to = group.last_id;
  NotePending(ctx, read.keys[i], group, seen, delivered);
  NoteGroupPosition(ctx, read.keys[i], group);
  return range;
}

// Redelivers the consumer's pending entries after an id.
std::vector<StreamId> DeliverAgain(Context& ctx, const ReadArgs& read, size_t i,
                                   const Stream& stream, StreamId after, StreamGroup& group,
                                   const SeenConsumer& seen) {
  std::vector<StreamId> ids;
  after.Increment();
  seen.consumer.pending.VisitFrom(after, [&](const StreamId& id) {
    Spend(ctx.budget, CostOfPending(read.consumer, /*is_new=*/false));
    ids.push_back(id);
    return ids.size() < read.limit;
  });
  StreamLookup entries(stream);
  std::vector<StreamId> delivered;
  for (const StreamId id : ids) {
    if (entries.Find(id) == nullptr) continue;
    delivered.push_back(id);
    keyspace::PendingEntry& pending = *group.ChangePending(id);
    pending.delivered_ms = ctx.now_ms();
    ++pending.deliveries;
  }
  NotePending(ctx, read.keys[i], group, seen, delivered);
  return ids;
}

StreamResult ReadGroup(Context& ctx, const ReadArgs& read, size_t i, StreamId after) {
  const Stream& before = StreamOf(*ctx.db.FindNoTouch(read.keys[i]));
  if (!HasWork(read, ctx.db, before, after)) return {};
  StreamResult found{.any = HasEntries(read, before, after), .range = {}, .history = {}};
  StreamWriter stream(ctx.db, read.keys[i], StreamWriter::Of::kGroups);
  stream->ChangeGroup(read.group, [&](StreamGroup& group) {
    const SeenConsumer seen = SeeConsumer(ctx, group, read.consumer);
    if (!found.any) {
      NotePending(ctx, read.keys[i], group, seen, {});
    } else if (after == kUndelivered) {
      found.range = Deliver(ctx, read, i, *stream, group, seen);
    } else {
      found.history = DeliverAgain(ctx, read, i, *stream, after, group, seen);
    }
  });
  return found;
}

void ReplyHistory(Context& ctx, const Stream& stream, const std::vector<StreamId>& ids) {
  ctx.reply.Array(ids.size());
  StreamLookup entries(stream);
  for (const StreamId id : ids) {
    if (const StreamEntry* const entry = entries.Find(id)) {
      ReplyStreamEntry(ctx.reply, *entry);
      continue;
    }
    ctx.reply.Array(2);
    ReplyStreamId(ctx.reply, id);
    ctx.reply.NullArray();
  }
}

// --- both ---

StreamResult ReadStream(Context& ctx, const ReadArgs& read, size_t i, StreamId after) {
  const Object* const object = ctx.db.FindNoTouch(read.keys[i]);
  if (object == nullptr || !HasEntries(read, StreamOf(*object), after)) return {};
  StreamRange range{.from = after, .limit = read.limit};
  range.from.Increment();
  return {.any = true, .range = range, .history = {}};
}

// Finds the id after which each stream is read. Returns false after replying with an error.
bool FindIds(Context& ctx, const ReadArgs& read, std::vector<StreamId>* ids) {
  std::string error = read.error;
  ids->resize(read.keys.size());
  for (size_t i = 0; i < ids->size() && error.empty(); ++i) {
    error = ResolveId(read, i, ctx.db.Find(read.keys[i]), &(*ids)[i]);
  }
  if (!error.empty()) ctx.reply.Error(error);
  return error.empty();
}

// A consumer that polls costs at most one log entry a second while there are no entries for it.
bool ReadsNothing(Context& ctx) {
  const ReadArgs read = ParseRead(ctx.args, /*grouped=*/true);
  std::vector<StreamId> ids;
  if (!FindIds(ctx, read, &ids)) return true;
  for (size_t i = 0; i < ids.size(); ++i) {
    if (HasWork(read, ctx.db, StreamOf(*ctx.db.FindNoTouch(read.keys[i])), ids[i])) return false;
  }
  ctx.reply.NullArray();
  return true;
}

template <bool kGrouped>
void Read(Context& ctx) {
  const ReadArgs read = ParseRead(ctx.args, kGrouped);
  std::vector<StreamId> ids;
  if (!FindIds(ctx, read, &ids)) return;

  // If a key is given twice, the second read gets what the first one left.
  std::vector<StreamResult> found(ids.size());
  size_t count = 0;
  for (size_t i = 0; i < ids.size(); ++i) {
    found[i] = (read.grouped ? ReadGroup : ReadStream)(ctx, read, i, ids[i]);
    count += found[i].any;
  }
  if (count == 0) return ctx.reply.NullArray();
  ReplyBound bound(ctx);
  ctx.reply.resp3() ? ctx.reply.Map(count) : ctx.reply.Array(count);
  for (size_t i = 0; i < ids.size(); ++i) {
    if (!found[i].any) continue;
    if (!ctx.reply.resp3()) ctx.reply.Array(2);
    ctx.reply.Bulk(read.keys[i]);
    const Stream& stream = StreamOf(*ctx.db.FindNoTouch(read.keys[i]));
    if (found[i].history) {
      ReplyHistory(ctx, stream, *found[i].history);
    } else if (!ReplyStreamRange(ctx, stream, found[i].range)) {
      return;
    }
    if (bound.Exceeded()) return;
  }
}

// A new entry serves all clients that wait in XREAD.
size_t AllReaders(const Object& /*stream*/, std::string_view /*queue*/) {
  return Blocking::kAllClients;
}
// A new entry serves one client of each group. The next client gets what that one leaves.
size_t GroupReaders(const Object& stream, std::string_view queue) {
  const StreamGroup* const group = StreamOf(stream).FindGroup(queue);
  if (group == nullptr) return Blocking::kGone;
  return group->last_id < StreamOf(stream).last_entry() ? 1 : 0;
}

uint64_t LastId(const Object& stream) {
  const StreamId id = StreamOf(stream).last_id;
  return id.ms * 0x9e3779b97f4a7c15ULL + id.seq;
}

// Replaces each "$" of XREAD by the stream's present last id, so that later attempts mean the same.
std::vector<std::string> WithConcreteStreamIds(Args args, const Db& db) {
  std::vector<std::string> concrete(args.begin(), args.end());
  const ReadArgs read = ParseRead(args, /*grouped=*/false);
  for (size_t i = 0; i < read.keys.size() && read.error.empty(); ++i) {
    const Object* const object = db.FindNoTouch(read.keys[i]);
    if (object != nullptr && object->type() != keyspace::Type::kStream) continue;
    if (UpToNul(read.ids[i]) != "$") continue;
    concrete[read.keys_at + read.keys.size() + i] =
        StreamIdText(object != nullptr ? StreamOf(*object).last_id : StreamId());
  }
  return concrete;
}

std::string QueueOfGroup(Args args) { return std::string(ParseRead(args, /*grouped=*/true).group); }

constexpr Blocking kReads{.type = keyspace::Type::kStream,
                          .servable = AllReaders,
                          .version = LastId,
                          .ready = IsReady<false>,
                          .timeout_ms = BlockMs<false>,
                          .resolve = WithConcreteStreamIds};
constexpr Blocking kGroupReads{.type = keyspace::Type::kStream,
                               .servable = GroupReaders,
                               .ready = IsReady<true>,
                               .timeout_ms = BlockMs<true>,
                               .queue = QueueOfGroup,
                               .needs_key = true};

constexpr KeySpec kXreadKeys[] = {
    {.flags = kKeyRO | kKeyAccess, .begin = 1, .last = -1, .keyword = "STREAMS", .limit = 2},
};
constexpr KeySpec kXreadgroupKeys[] = {
    {.flags = kKeyRO | kKeyAccess, .begin = 4, .last = -1, .keyword = "STREAMS", .limit = 2},
};

constexpr std::string_view kReadCost = "O(M) where M is the number of entries returned";

constexpr CommandSpec kStreamReadCommands[] = {
    Spec("xread", Read<false>, -4, kReadOnly | kBlocking | kMovableKeys | kCheap,
         {.key_specs = kXreadKeys, .find_keys = FindStreamKeys<false>},
         {"[COUNT count] [BLOCK milliseconds] STREAMS key... id...", "5.0.0", kReadCost,
          "Returns the entries behind an id of each stream, or waits for some."},
         {.blocking = &kReads, .is_short = AsksForFewEntries<false>}),
    Spec("xreadgroup", Read<true>, -7, kWrite | kBlocking | kMovableKeys | kCheap,
         {.key_specs = kXreadgroupKeys, .find_keys = FindStreamKeys<true>},
         {"GROUP group consumer [COUNT count] [BLOCK milliseconds] [NOACK] STREAMS key... id...",
          "5.0.0", kReadCost,
          "Gives undelivered entries to a consumer of a group, or waits for some."},
         {.blocking = &kGroupReads,
          .no_op = {ReadsNothing},
          .is_short = AsksForFewEntries<true>,
          .events = {'t'},
          .effect = effects::AsNoted,
          .cost = MeteredCost,
          .excess = CostOfRepeatedKeys}),
};

}  // namespace

Family StreamReadCommands() { return {Group::kStream, kStreamReadCommands}; }

}  // namespace kiwi::commands
