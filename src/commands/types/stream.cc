// Streams: the commands that change and read their entries. Consumer groups have files of their own.
#include "keyspace/types/stream.h"

#include <algorithm>
#include <limits>
#include <optional>
#include <string>

#include "base/numbers.h"
#include "commands/core/budget.h"
#include "commands/core/key_events.h"
#include "commands/core/spec.h"
#include "commands/types/effects.h"
#include "commands/types/stream_args.h"
#include "commands/types/stream_removal.h"

namespace kiwi::commands {

using keyspace::Object;
using keyspace::Stream;
using keyspace::StreamId;
using keyspace::StreamOf;
using keyspace::StreamRange;
using keyspace::StreamTrim;
using keyspace::StreamWriter;
using keyspace::Type;

namespace {

// --- XADD and XTRIM ---

struct AddArgs {
  bool make_stream = true;
  bool any_id = true;  // "*"
  bool any_seq = false;
  StreamId id;
  StreamTrim trim;
  std::optional<ReferencePolicy> policy;

  // Returns true if the trim must look at the consumer groups.
  bool regards_groups() const {
    return trim.by != StreamTrim::By::kNothing && policy && policy != ReferencePolicy::kKeep;
  }
};

// Reads "[=|~] threshold" behind MAXLEN or MINID, and moves *at to the threshold.
bool TrimArg(Context& ctx, StreamTrim::By by, size_t* at, StreamTrim* trim) {
  if (trim->by != StreamTrim::By::kNothing) {
    ctx.reply.Error(
        "ERR syntax error, MAXLEN and MINID options at the same time are not compatible");
    return false;
  }
  ++*at;
  const std::string_view sign = ctx.args[*at];
  const bool has_sign = *at + 1 < ctx.args.size() && (sign == "~" || sign == "=");
  trim->approximate = has_sign && sign == "~";
  if (has_sign) ++*at;
  trim->by = by;
  if (by == StreamTrim::By::kId) return StreamIdArg(ctx, ctx.args[*at], &trim->id);
  int64_t length = 0;
  if (!IntArg(ctx, ctx.args[*at], &length)) return false;
  trim->length = static_cast<uint64_t>(length);
  if (length < 0) ctx.reply.Error("ERR The MAXLEN argument must be >= 0.");
  return length >= 0;
}

// Sets how many entries one command may remove. given: by LIMIT, or below 0.
bool SetLimit(Context& ctx, int64_t given, StreamTrim* trim) {
  constexpr int64_t kLeavesMax = 100;
  constexpr int64_t kDefault = 10'000;
  constexpr int64_t kMost = 1'000'000;
  const bool trims = trim->by != StreamTrim::By::kNothing;
  if (given > 0 && !trims) {
    ctx.reply.Error(
        "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy");
    return false;
  }
  if (given >= 0 && !trim->approximate) {
    ctx.reply.Error("ERR syntax error, LIMIT cannot be used without the special ~ option");
    return false;
  }
  if (given < 0 && trim->approximate) {
    const int64_t entries = ctx.keyspace.options().stream_node_max_entries;
    given = entries <= 0 ? kDefault : std::min(entries, kMost / kLeavesMax) * kLeavesMax;
  }
  trim->limit = static_cast<uint64_t>(std::max<int64_t>(given, 0));
  return true;
}

// Reads the options of XADD up to its id, and all of XTRIM's. *at is where they end. False: the error is
// written.
bool ParseStreamOptions(Context& ctx, bool adds, size_t* at, AddArgs* options) {
  int64_t limit = -1;
  for (; *at < ctx.args.size(); ++*at) {
    const std::string_view option = ctx.args[*at];
    const bool has_value = *at + 1 < ctx.args.size();
    if (adds && option == "*") break;
    if (EqualsIgnoreCase(option, "maxlen") && has_value) {
      if (!TrimArg(ctx, StreamTrim::By::kLength, at, &options->trim)) return false;
    } else if (EqualsIgnoreCase(option, "minid") && has_value) {
      if (!TrimArg(ctx, StreamTrim::By::kId, at, &options->trim)) return false;
    } else if (EqualsIgnoreCase(option, "limit") && has_value) {
      if (!IntArg(ctx, ctx.args[++*at], &limit)) return false;
      if (limit < 0) {
        ctx.reply.Error("ERR The LIMIT argument must be >= 0.");
        return false;
      }
    } else if (!options->policy && ReferencePolicyNamed(option)) {
      options->policy = ReferencePolicyNamed(option);
    } else if (adds && EqualsIgnoreCase(option, "nomkstream")) {
      options->make_stream = false;
    } else if (adds) {
      options->any_id = false;
      if (ParseStreamId(option, &options->id, {.any_seq = &options->any_seq})) break;
      ctx.reply.Error(kInvalidStreamId);
      return false;
    } else {
      ctx.reply.Error(kSyntaxError);
      return false;
    }
  }
  if (!adds && options->trim.by == StreamTrim::By::kNothing && limit <= 0) {
    ctx.reply.Error("ERR syntax error, XTRIM must be called with a trimming strategy");
    return false;
  }
  return SetLimit(ctx, limit, &options->trim);
}

// Makes the id of a new entry. False: it would not be above the last one.
bool NextId(const Context& ctx, const AddArgs& options, StreamId last, StreamId* id) {
  *id = options.id;
  if (options.any_id) {
    // The time of the log entry is the same on all nodes. Where it was set back, ids go on from the last.
    id->ms = static_cast<uint64_t>(std::max<int64_t>(ctx.db.access().ToUnixMs(ctx.now_ms()), 0));
    if (id->ms > last.ms) return true;
    *id = last;
    return id->Increment();
  }
  if (options.any_seq && id->ms == last.ms) {
    id->seq = last.seq + 1;
    return last.seq != UINT64_MAX;
  }
  return *id > last;
}

// Refuses a trim that looks at groups once its transaction has used up its budget.
bool AffordsTrim(Context& ctx, const AddArgs& options) {
  if (!options.regards_groups() || ctx.budget == nullptr || !ctx.budget->overdrawn()) return true;
  RefuseOverBudget(ctx);
  return false;
}

StreamRemoval PlanTrimOf(Context& ctx, const Stream& stream, const AddArgs& options) {
  return PlanTrim(ctx, stream, options.trim, options.policy.value_or(ReferencePolicy::kKeep));
}

// Returns false if the options of XADD may make it visit all pending entries.
bool XaddIgnoresGroups(Args args) {
  for (size_t i = 2; i + 3 < args.size() && args[i] != "*"; ++i) {
    if (ReferencePolicyNamed(args[i])) return false;
  }
  return true;
}

void Xadd(Context& ctx) {
  AddArgs options;
  size_t at = 2;
  if (!ParseStreamOptions(ctx, /*adds=*/true, &at, &options) || !AffordsTrim(ctx, options)) return;
  const Args fields = ctx.args.subspan(std::min(at + 1, ctx.args.size()));
  if (fields.empty() || fields.size() % 2 != 0) return ReplyArityError(ctx, "xadd");
  if (!options.any_id && !options.any_seq && options.id == StreamId()) {
    return ctx.reply.Error("ERR The ID specified in XADD must be greater than 0-0");
  }
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kStream, &object)) return;
  if (object == nullptr && !options.make_stream) return ctx.reply.Null();
  const StreamId last = object == nullptr ? StreamId() : StreamOf(*object).last_id;
  if (last == StreamId::Max()) {
    return ctx.reply.Error(
        "ERR The stream has exhausted the last possible ID, unable to add more items");
  }
  StreamId id;
  if (!NextId(ctx, options, last, &id)) {
    return ctx.reply.Error(
        "ERR The ID specified in XADD is equal or smaller than the target stream top item");
  }
  size_t bytes = 0;
  for (const std::string_view field : fields) bytes += field.size();
  if (bytes > Stream::kEntryBytesMax) {
    return ctx.reply.Error("ERR Elements are too large to be stored");
  }
  StreamWriter stream(ctx.db, ctx.args[1]);
  stream->Add(id, fields, stream.options());
  const uint64_t untrimmed = stream->size();
  if (options.regards_groups()) {
    ApplyRemoval(ctx, PlanTrimOf(ctx, *stream, options), stream);
  } else {
    stream.Trim(options.trim);
  }
  if (stream->size() < untrimmed) AddKeyEvent(ctx, "xtrim");
  ReplyStreamId(ctx.reply, id);
}

void Xtrim(Context& ctx) {
  AddArgs options;
  size_t at = 2;
  if (!ParseStreamOptions(ctx, /*adds=*/false, &at, &options) || !AffordsTrim(ctx, options)) return;
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kStream, &object)) return;
  if (object != nullptr && options.regards_groups()) {
    const StreamRemoval removal = PlanTrimOf(ctx, StreamOf(*object), options);
    if (!removal.empty()) {
      StreamWriter stream(ctx.db, ctx.args[1]);
      ApplyRemoval(ctx, removal, stream);
    }
    return ctx.reply.Integer(static_cast<int64_t>(removal.entries()));
  }
  if (object == nullptr || !StreamOf(*object).Trims(options.trim)) return ctx.reply.Integer(0);
  ctx.reply.Integer(static_cast<int64_t>(StreamWriter(ctx.db, ctx.args[1]).Trim(options.trim)));
}

void Xdel(Context& ctx) {
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kStream, &object)) return;
  if (object == nullptr) return ctx.reply.Integer(0);
  StreamId id;
  for (const std::string_view text : ctx.args.subspan(2)) {
    if (!StreamIdArg(ctx, text, &id)) return;
  }
  keyspace::StreamLookup entries(StreamOf(*object));
  const auto exists = [&](std::string_view text) {
    return ParseStreamId(text, &id) && entries.Find(id) != nullptr;
  };
  const Args ids = ctx.args.subspan(2);
  if (std::none_of(ids.begin(), ids.end(), exists)) return ctx.reply.Integer(0);
  StreamWriter stream(ctx.db, ctx.args[1]);
  int64_t removed = 0;
  for (const std::string_view text : ids) {
    removed += ParseStreamId(text, &id) && stream->Remove(id);
  }
  ctx.reply.Integer(removed);
}

// --- XSETID ---

struct SetIdArgs {
  StreamId id;
  StreamId max_deleted;
  int64_t entries_added = -1;
};

bool ParseSetId(Context& ctx, SetIdArgs* options) {
  if (!StreamIdArg(ctx, ctx.args[2], &options->id)) return false;
  for (size_t at = 3; at < ctx.args.size(); at += 2) {
    const std::string_view option = ctx.args[at];
    const bool has_value = at + 1 < ctx.args.size();
    if (EqualsIgnoreCase(option, "entriesadded") && has_value) {
      if (!IntArg(ctx, ctx.args[at + 1], &options->entries_added)) return false;
      if (options->entries_added < 0) {
        ctx.reply.Error("ERR entries_added must be positive");
        return false;
      }
    } else if (EqualsIgnoreCase(option, "maxdeletedid") && has_value) {
      if (!StreamIdArg(ctx, ctx.args[at + 1], &options->max_deleted)) return false;
      if (options->id < options->max_deleted) {
        ctx.reply.Error(
            "ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id");
        return false;
      }
    } else {
      ctx.reply.Error(kSyntaxError);
      return false;
    }
  }
  return true;
}

void Xsetid(Context& ctx) {
  SetIdArgs options;
  if (!ParseSetId(ctx, &options)) return;
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kStream, &object)) return;
  if (object == nullptr) return ctx.reply.Error(kNoSuchKey);
  const Stream& old = StreamOf(*object);
  if (options.id < old.max_deleted_id) {
    return ctx.reply.Error(
        "ERR The ID specified in XSETID is smaller than current max_deleted_entry_id");
  }
  if (old.size() > 0 && options.id < old.last_entry()) {
    return ctx.reply.Error(
        "ERR The ID specified in XSETID is smaller than the target stream top item");
  }
  if (options.entries_added >= 0 && old.size() > static_cast<uint64_t>(options.entries_added)) {
    return ctx.reply.Error(
        "ERR The entries_added specified in XSETID is smaller than the target stream length");
  }
  StreamWriter stream(ctx.db, ctx.args[1], StreamWriter::Of::kGroups);
  stream->last_id = options.id;
  if (options.entries_added >= 0) {
    stream->entries_added = static_cast<uint64_t>(options.entries_added);
  }
  if (options.max_deleted != StreamId()) stream->max_deleted_id = options.max_deleted;
  ctx.reply.Ok();
}

// --- reads ---

void Xlen(Context& ctx) {
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kStream, &object)) return;
  ctx.reply.Integer(object == nullptr ? 0 : static_cast<int64_t>(StreamOf(*object).size()));
}

template <bool kReverse>
void Range(Context& ctx) {
  StreamRange range{.reverse = kReverse};
  if (!StreamIntervalArg(ctx, ctx.args[2 + kReverse], ctx.args[3 - kReverse], &range)) return;
  for (size_t at = 4; at < ctx.args.size(); at += 2) {
    if (!EqualsIgnoreCase(ctx.args[at], "count") || at + 1 == ctx.args.size()) {
      return ctx.reply.Error(kSyntaxError);
    }
    int64_t count = 0;
    if (!IntArg(ctx, ctx.args[at + 1], &count)) return;
    range.limit = static_cast<uint64_t>(std::max<int64_t>(count, 0));
  }
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kStream, &object)) return;
  if (object == nullptr) return ctx.reply.Array(0);
  if (range.limit == 0) return ctx.reply.NullArray();
  (void)ReplyStreamRange(ctx, StreamOf(*object), range);
}

constexpr KeySpec kXaddKeys[] = {
    {.flags = kKeyRW | kKeyUpdate,
     .begin = 1,
     .notes = "UPDATE instead of INSERT because of the optional trimming feature"},
};

constexpr std::string_view kXrangeCost = "O(log(N)+M) where M is the number of entries returned";

constexpr CommandSpec kStreamCommands[] = {
    Spec("xadd", Xadd, -5, kWrite | kDenyOom | kFast, {.keys = {1, 1, 1}, .key_specs = kXaddKeys},
         {"key [NOMKSTREAM] [KEEPREF | DELREF | ACKED] [(MAXLEN | MINID) [= | ~] threshold [LIMIT "
          "count]] (* | id) (field value)...",
          "5.0.0", "O(1), and O(N) for N entries that trimming removes",
          "Adds an entry at the end of a stream."},
         {.tips = kAnyReply,
          .is_short = XaddIgnoresGroups,
          .events = {'t', "xadd"},
          .effect = effects::Xadd}),
    Spec("xlen", Xlen, 2, kReadOnly | kFast, kInspectsKey,
         {"key", "5.0.0", "O(1)", "Returns the number of entries of a stream."}, {.cost = NoCost}),
    Spec("xrange", Range<false>, -4, kReadOnly, kReadsKey,
         {"key start-id end-id [COUNT count]", "5.0.0", kXrangeCost,
          "Returns the entries between two ids."},
         {.cost = NoCost}),
    Spec("xrevrange", Range<true>, -4, kReadOnly, kReadsKey,
         {"key end-id start-id [COUNT count]", "5.0.0", kXrangeCost,
          "Returns the entries between two ids, the last first."},
         {.cost = NoCost}),
    Spec("xdel", Xdel, -3, kWrite | kFast, kDeletesFromKey,
         {"key id...", "5.0.0", "O(log(N)) for each id", "Removes entries from a stream."},
         {.events = {'t', "xdel"}, .cost = NoCost}),
    Spec("xtrim", Xtrim, -4, kWrite, kDeletesFromKey,
         {"key (MAXLEN | MINID) [= | ~] threshold [LIMIT count] [KEEPREF | DELREF | ACKED]",
          "5.0.0", "O(N) where N is the number removed", "Removes the first entries of a stream."},
         {.tips = kAnyReply, .events = {'t', "xtrim"}, .effect = effects::Xtrim, .cost = NoCost}),
    Spec("xsetid", Xsetid, -3, kWrite | kDenyOom | kFast, kUpdatesKey,
         {"key last-id [ENTRIESADDED count] [MAXDELETEDID id]", "5.0.0", "O(1)",
          "Sets the last id of a stream."},
         {.events = {'t', "xsetid"}, .cost = NoCost}),
};

}  // namespace

Family StreamCommands() { return {Group::kStream, kStreamCommands}; }

}  // namespace kiwi::commands
