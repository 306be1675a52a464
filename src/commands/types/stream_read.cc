// XREAD and XREADGROUP. They never wait themselves.
#include "commands/types/stream_read.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>

#include "base/numbers.h"
#include "commands/core/blocking.h"
#include "commands/core/budget.h"
#include "commands/core/short_calls.h"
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
// A read that finds nothing is logged only if its consumer was last seen so long ago.
constexpr int64_t kSeenPrecisionMs = 1000;

struct ReadArgs {
  bool grouped = false;  // XREADGROUP
  std::string_view group;
  std::string_view consumer;
  std::optional<int64_t> block_ms;
  uint64_t limit = UINT64_MAX;
  bool acknowledged = false;  // NOACK: what is delivered does not become pending
  size_t keys_at = 0;
  Args keys;
  Args ids;
};

// Returns the position of STREAMS; 0: there is none. Goes through the options as ParseRead does.
size_t FindStreams(Args args) {
  for (size_t i = 1; i + 1 < args.size(); ++i) {
    if (EqualsIgnoreCase(args[i], "streams")) return i;
    if (EqualsIgnoreCase(args[i], "block") || EqualsIgnoreCase(args[i], "count")) {
      ++i;
    } else if (EqualsIgnoreCase(args[i], "group")) {
      i += 2;
    } else if (!EqualsIgnoreCase(args[i], "noack")) {
      return 0;
    }
  }
  return 0;
}

bool FindStreamKeys(Args args, std::vector<int>* positions) {
  const size_t streams = FindStreams(args);
  const size_t behind = args.size() - streams - 1;
  if (streams == 0 || behind % 2 != 0) return false;
  for (size_t i = 0; i < behind / 2; ++i) positions->push_back(static_cast<int>(streams + 1 + i));
  return true;
}

// Returns an error, or nothing.
std::string_view ParseBlock(std::string_view text, ReadArgs* read) {
  int64_t timeout = 0;
  if (!ParseInt64(text, &timeout)) return "ERR timeout is not an integer or out of range";
  if (timeout < 0) return "ERR timeout is negative";
  if (timeout > kTimeoutMsMax) return kTimeoutOutOfRange;
  read->block_ms = timeout;
  return {};
}

std::string ParseStreams(Args args, size_t at, ReadArgs* read) {
  const Args behind = args.subspan(at);
  if (behind.size() % 2 != 0) {
    return fmt::format(
        "ERR Unbalanced '{}' list of streams: for each stream key an ID or '{}' must be specified.",
        read->grouped ? "xreadgroup" : "xread", read->grouped ? '>' : '$');
  }
  read->keys_at = at;
  read->keys = behind.first(behind.size() / 2);
  read->ids = behind.subspan(behind.size() / 2);
  if (read->grouped && read->group.data() == nullptr) {
    return "ERR Missing GROUP option for XREADGROUP";
  }
  return {};
}

// Returns an error, or nothing.
std::string ParseRead(Args args, ReadArgs* read) {
  read->grouped = args[0].size() == std::string_view("xreadgroup").size();
  for (size_t i = 1; i < args.size(); ++i) {
    const std::string_view option = args[i];
    const size_t behind = args.size() - i - 1;
    if (EqualsIgnoreCase(option, "block") && behind > 0) {
      const std::string_view error = ParseBlock(args[++i], read);
      if (!error.empty()) return std::string(error);
    } else if (EqualsIgnoreCase(option, "count") && behind > 0) {
      int64_t count = 0;
      if (!ParseInt64(args[++i], &count)) return std::string(kNotInteger);
      read->limit = count > 0 ? static_cast<uint64_t>(count) : UINT64_MAX;
    } else if (EqualsIgnoreCase(option, "streams") && behind > 0) {
      return ParseStreams(args, i + 1, read);
    } else if (EqualsIgnoreCase(option, "group") && behind > 1) {
      if (!read->grouped) {
        return "ERR The GROUP option is only supported by XREADGROUP. You called XREAD instead.";
      }
      read->group = args[++i];
      read->consumer = args[++i];
    } else if (EqualsIgnoreCase(option, "noack")) {
      if (!read->grouped) {
        return "ERR The NOACK option is only supported by XREADGROUP. You called XREAD instead.";
      }
      read->acknowledged = true;
    } else {
      break;
    }
  }
  return std::string(kSyntaxError);
}

// Finds what "$" and "+" mean. False: the text is neither.
bool MomentId(std::string_view text, const Stream* stream, StreamId* id) {
  text = UpToNul(text);
  if (text != "$" && text != "+") return false;
  const bool from_start = stream == nullptr || (text == "+" && stream->size() == 0);
  *id = from_start ? StreamId() : stream->last_id;
  if (text == "+" && !from_start) id->Decrement();  // The entry with the last id is answered.
  return true;
}

// Reads the id behind which entries are wanted. Returns an error, or nothing.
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

// Returns whether there is anything to answer for this stream.
bool HasEntries(const ReadArgs& read, const Stream& stream, StreamId behind) {
  if (!read.grouped) return stream.size() > 0 && stream.last_entry() > behind;
  if (behind != kUndelivered) return true;  // the consumer's history, even if it is empty
  return stream.size() > 0 && stream.last_entry() > stream.FindGroup(read.group)->last_id;
}

// Returns true if the call must run: to answer entries, to create its consumer, or to note that
// the consumer is alive.
bool HasWork(const ReadArgs& read, const Db& db, const Stream& stream, StreamId behind) {
  if (HasEntries(read, stream, behind)) return true;
  if (!read.grouped) return false;
  const StreamConsumer* const consumer = stream.FindGroup(read.group)->FindConsumer(read.consumer);
  return consumer == nullptr || consumer->seen_ms <= db.display_ms() - kSeenPrecisionMs;
}

bool IsReady(Args args, const Db& db) {
  ReadArgs read;
  if (!ParseRead(args, &read).empty() || !read.block_ms) return true;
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
  std::optional<std::vector<StreamId>> history;  // instead of the range: pending entries
};

// --- XREADGROUP ---

// Hands the next entries that no consumer of the group was given to this one.
StreamRange Deliver(Context& ctx, const ReadArgs& read, size_t i, const Stream& stream,
                    StreamGroup& group) {
  StreamConsumer& consumer = SeeConsumer(ctx, group, read.consumer);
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
  NotePending(ctx, read.keys[i], group, read.consumer, delivered);
  NoteGroupPosition(ctx, read.keys[i], group);
  return range;
}

// Delivers again what is pending for the consumer behind an id.
std::vector<StreamId> DeliverAgain(Context& ctx, const ReadArgs& read, size_t i,
                                   const Stream& stream, StreamId behind, StreamGroup& group) {
  StreamConsumer& consumer = SeeConsumer(ctx, group, read.consumer);
  std::vector<StreamId> ids;
  behind.Increment();
  consumer.pending.VisitFrom(behind, [&](const StreamId& id) {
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
  NotePending(ctx, read.keys[i], group, read.consumer, delivered);
  return ids;
}

StreamResult ReadGroup(Context& ctx, const ReadArgs& read, size_t i, StreamId behind) {
  const Stream& before = StreamOf(*ctx.db.FindNoTouch(read.keys[i]));
  if (!HasWork(read, ctx.db, before, behind)) return {};
  StreamResult found{.any = HasEntries(read, before, behind), .range = {}, .history = {}};
  StreamWriter stream(ctx.db, read.keys[i], StreamWriter::Of::kGroups);
  stream->ChangeGroup(read.group, [&](StreamGroup& group) {
    if (!found.any) {
      SeeConsumer(ctx, group, read.consumer);
      NotePending(ctx, read.keys[i], group, read.consumer, {});
    } else if (behind == kUndelivered) {
      found.range = Deliver(ctx, read, i, *stream, group);
    } else {
      found.history = DeliverAgain(ctx, read, i, *stream, behind, group);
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

StreamResult ReadStream(Context& ctx, const ReadArgs& read, size_t i, StreamId behind) {
  const Object* const object = ctx.db.FindNoTouch(read.keys[i]);
  if (object == nullptr || !HasEntries(read, StreamOf(*object), behind)) return {};
  StreamRange range{.from = behind, .limit = read.limit};
  range.from.Increment();
  return {.any = true, .range = range, .history = {}};
}

// Finds behind which ids entries are wanted. Replies with an error if the arguments make no sense.
bool FindIds(Context& ctx, ReadArgs* read, std::vector<StreamId>* ids) {
  std::string error = ParseRead(ctx.args, read);
  ids->resize(read->keys.size());
  for (size_t i = 0; i < ids->size() && error.empty(); ++i) {
    error = ResolveId(*read, i, ctx.db.Find(read->keys[i]), &(*ids)[i]);
  }
  if (!error.empty()) ctx.reply.Error(error);
  return error.empty();
}

// A consumer that polls costs at most one log entry a second while there are no entries for it.
bool ReadsNothing(Context& ctx) {
  ReadArgs read;
  std::vector<StreamId> ids;
  if (!FindIds(ctx, &read, &ids)) return true;
  for (size_t i = 0; i < ids.size(); ++i) {
    if (HasWork(read, ctx.db, StreamOf(*ctx.db.FindNoTouch(read.keys[i])), ids[i])) return false;
  }
  ctx.reply.NullArray();
  return true;
}

void Read(Context& ctx) {
  ReadArgs read;
  std::vector<StreamId> ids;
  if (!FindIds(ctx, &read, &ids)) return;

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

// An entry serves all who read the stream …
size_t AllReaders(const Object& /*stream*/, std::string_view /*queue*/) {
  return Blocking::kAllClients;
}
// … and one client of each group; what it leaves is for the next one. Without the group all are told so.
size_t GroupReaders(const Object& stream, std::string_view queue) {
  const StreamGroup* const group = StreamOf(stream).FindGroup(queue);
  if (group == nullptr) return Blocking::kGone;
  return group->last_id < StreamOf(stream).last_entry() ? 1 : 0;
}

uint64_t LastId(const Object& stream) {
  const StreamId id = StreamOf(stream).last_id;
  return id.ms * 0x9e3779b97f4a7c15ULL + id.seq;
}

constexpr Blocking kReads{.type = keyspace::Type::kStream,
                          .servable = AllReaders,
                          .version = LastId,
                          .ready = IsReady,
                          .timeout_ms = StreamBlockMs,
                          .resolve = WithConcreteStreamIds};
constexpr Blocking kGroupReads{.type = keyspace::Type::kStream,
                               .servable = GroupReaders,
                               .ready = IsReady,
                               .timeout_ms = StreamBlockMs,
                               .queue =
                                   [](Args args) {
                                     ReadArgs read;
                                     ParseRead(args, &read);
                                     return std::string(read.group);
                                   },
                               .needs_key = true};

constexpr KeySpec kXreadKeys[] = {
    {.flags = kKeyRO | kKeyAccess, .begin = 1, .last = -1, .keyword = "STREAMS", .limit = 2},
};
constexpr KeySpec kXreadgroupKeys[] = {
    {.flags = kKeyRO | kKeyAccess, .begin = 4, .last = -1, .keyword = "STREAMS", .limit = 2},
};

constexpr std::string_view kReadCost = "O(M) where M is the number of entries returned";

constexpr CommandSpec kStreamReadCommands[] = {
    Spec("xread", Read, -4, kReadOnly | kBlocking | kMovableKeys | kCheap,
         {.key_specs = kXreadKeys, .find_keys = FindStreamKeys},
         {"[COUNT count] [BLOCK milliseconds] STREAMS key... id...", "5.0.0", kReadCost,
          "Returns the entries behind an id of each stream, or waits for some."},
         {.blocking = &kReads, .is_short = AsksForFewEntries}),
    Spec("xreadgroup", Read, -7, kWrite | kBlocking | kMovableKeys | kCheap,
         {.key_specs = kXreadgroupKeys, .find_keys = FindStreamKeys},
         {"GROUP group consumer [COUNT count] [BLOCK milliseconds] [NOACK] STREAMS key... id...",
          "5.0.0", kReadCost,
          "Gives undelivered entries to a consumer of a group, or waits for some."},
         {.blocking = &kGroupReads,
          .no_op = {ReadsNothing},
          .is_short = AsksForFewEntries,
          .events = {'t'},
          .effect = effects::AsNoted,
          .cost = MeteredCost,
          .excess = CostOfRepeatedKeys}),
};

}  // namespace

std::optional<int64_t> StreamBlockMs(Args args) {
  ReadArgs read;
  return ParseRead(args, &read).empty() ? read.block_ms : std::nullopt;
}

std::vector<std::string> WithConcreteStreamIds(Args args, const Db& db) {
  std::vector<std::string> concrete(args.begin(), args.end());
  ReadArgs read;
  if (!ParseRead(args, &read).empty() || read.grouped) return concrete;
  for (size_t i = 0; i < read.keys.size(); ++i) {
    const Object* const object = db.FindNoTouch(read.keys[i]);
    if (object != nullptr && object->type() != keyspace::Type::kStream) continue;
    StreamId id;
    if (UpToNul(read.ids[i]) != "$") continue;
    if (object != nullptr) id = StreamOf(*object).last_id;
    concrete[read.keys_at + read.keys.size() + i] =
        std::to_string(id.ms) + "-" + std::to_string(id.seq);
  }
  return concrete;
}

Family StreamReadCommands() { return {Group::kStream, kStreamReadCommands}; }

}  // namespace kiwi::commands
