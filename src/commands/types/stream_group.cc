// The consumer group commands, and XINFO.
#include <algorithm>
#include <limits>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/thresholds.h"
#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "commands/core/deferred_reply.h"
#include "commands/core/key_events.h"
#include "commands/core/spec.h"
#include "commands/types/effects.h"
#include "commands/types/stream_args.h"
#include "keyspace/old_rules.h"

namespace kiwi::commands {
namespace {

using keyspace::Cow;
using keyspace::Object;
using keyspace::PendingEntry;
using keyspace::Stream;
using keyspace::StreamConsumer;
using keyspace::StreamEntry;
using keyspace::StreamGroup;
using keyspace::StreamId;
using keyspace::StreamLookup;
using keyspace::StreamOf;
using keyspace::StreamRange;
using keyspace::StreamWriter;
using keyspace::Type;
using resp::ReplyWriter;

constexpr StreamWriter::Of kGroups = StreamWriter::Of::kGroups;

// --- XGROUP ---

struct GroupOptions {
  bool make_stream = false;
  int64_t entries_read = StreamGroup::kUnknown;
};

bool ParseGroupOptions(Context& ctx, bool creates, GroupOptions* options) {
  ArgParser parser(ctx.args, 5);
  while (parser.More()) {
    if (parser.Eat("entriesread", 1)) {
      options->entries_read = parser.Int();
      parser.Require(options->entries_read >= StreamGroup::kUnknown,
                     "ERR value for ENTRIESREAD must be positive or -1");
    } else if (!creates || !parser.EatFlag("mkstream", &options->make_stream)) {
      parser.Reject(SubcommandError(ctx.args, "XGROUP"));
    }
  }
  return parser.Check(ctx);
}

// Finds the stream that an XGROUP command names. Returns false after replying with an error if the
// stream does not exist.
bool FindStream(Context& ctx, const Stream** stream) {
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[2], Type::kStream, &object)) return false;
  if (object == nullptr) {
    ctx.reply.Error(
        "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to "
        "use the MKSTREAM option to create an empty stream automatically.");
    return false;
  }
  *stream = &StreamOf(*object);
  return true;
}

// Finds the consumer group that an XGROUP command names. Returns false after replying with an error
// if the group does not exist.
bool FindGroup(Context& ctx, const StreamGroup** group) {
  const Stream* stream = nullptr;
  if (!FindStream(ctx, &stream)) return false;
  *group = stream->FindGroup(ctx.args[3]);
  if (*group == nullptr) ctx.reply.Error(NoSuchGroupError(ctx.args[2], ctx.args[3]));
  return *group != nullptr;
}

// Returns the value of ENTRIESREAD, limited to the number of entries that were ever added. `stream`
// is null if it does not exist yet.
int64_t EntriesRead(const Context& ctx, const GroupOptions& options, const Stream* stream) {
  const uint64_t added = stream != nullptr ? stream->entries_added : 0;
  const bool limited = std::cmp_greater(options.entries_read, added) &&
                       !Follows(ctx.db, keyspace::old::kUnboundedLag);
  return limited ? static_cast<int64_t>(added) : options.entries_read;
}

void GroupCreate(Context& ctx) {
  ReportGroup(ctx, ctx.args[3]);
  GroupOptions options;
  if (!ParseGroupOptions(ctx, /*creates=*/true, &options)) return;
  const Object* object = nullptr;
  const Stream* stream = nullptr;
  if (options.make_stream) {
    if (!FindOfType(ctx, ctx.args[2], Type::kStream, &object)) return;
    if (object != nullptr) stream = &StreamOf(*object);
  } else if (!FindStream(ctx, &stream)) {
    return;
  }
  StreamGroup group(ctx.args[3]);
  group.entries_read = EntriesRead(ctx, options, stream);
  if (UpToNul(ctx.args[4]) == "$") {
    if (stream != nullptr) group.last_id = stream->last_id;
  } else if (!StreamIdArg(ctx, ctx.args[4], &group.last_id)) {
    return;
  }
  if (stream != nullptr && stream->FindGroup(ctx.args[3]) != nullptr) {
    return ctx.reply.Error("BUSYGROUP Consumer Group name already exists");
  }
  StreamWriter(ctx.db, ctx.args[2], kGroups)->AddGroup(std::move(group));
  ctx.reply.Ok();
}

void GroupSetId(Context& ctx) {
  ReportGroup(ctx, ctx.args[3]);
  GroupOptions options;
  if (!ParseGroupOptions(ctx, /*creates=*/false, &options)) return;
  const StreamGroup* found = nullptr;
  if (!FindGroup(ctx, &found)) return;
  StreamId id;
  const bool last = UpToNul(ctx.args[4]) == "$";
  if (!last && !ParseStreamId(ctx.args[4], &id, {.may_be_end = true})) {
    return ctx.reply.Error(kInvalidStreamId);
  }
  StreamWriter stream(ctx.db, ctx.args[2], kGroups);
  stream->ChangeGroup(ctx.args[3], [&](StreamGroup& group) {
    group.last_id = last ? stream->last_id : id;
    group.entries_read = EntriesRead(ctx, options, &*stream);
  });
  ctx.reply.Ok();
}

void GroupDestroy(Context& ctx) {
  ReportGroup(ctx, ctx.args[3]);
  const Stream* stream = nullptr;
  if (!FindStream(ctx, &stream)) return;
  if (stream->FindGroup(ctx.args[3]) == nullptr) return ctx.reply.Integer(0);
  StreamWriter(ctx.db, ctx.args[2], kGroups).RemoveGroup(ctx.args[3]);
  ctx.reply.Integer(1);
}

void CreateConsumer(Context& ctx) {
  ReportGroup(ctx, ctx.args[3]);
  const StreamGroup* found = nullptr;
  if (!FindGroup(ctx, &found)) return;
  if (found->FindConsumer(ctx.args[4]) != nullptr) return ctx.reply.Integer(0);
  StreamWriter(ctx.db, ctx.args[2], kGroups)->ChangeGroup(ctx.args[3], [&](StreamGroup& group) {
    group.SeeConsumer(ctx.args[4], ctx.now_ms());
  });
  ctx.reply.Integer(1);
}

void DeleteConsumer(Context& ctx) {
  ReportGroup(ctx, ctx.args[3]);
  const StreamGroup* found = nullptr;
  if (!FindGroup(ctx, &found)) return;
  if (found->FindConsumer(ctx.args[4]) == nullptr) return ctx.reply.Integer(0);
  size_t pending = 0;
  StreamWriter(ctx.db, ctx.args[2], kGroups)->ChangeGroup(ctx.args[3], [&](StreamGroup& group) {
    pending = group.RemoveConsumer(ctx.args[4]);
  });
  ctx.reply.Integer(static_cast<int64_t>(pending));
}

// --- XACK ---

bool AcknowledgesNothing(Context& ctx) {
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kStream, &object)) return true;
  const StreamGroup* const group =
      object == nullptr ? nullptr : StreamOf(*object).FindGroup(ctx.args[2]);
  if (group != nullptr) {
    StreamId id;
    for (const std::string_view text : ctx.args.subspan(3)) {
      if (!ParseStreamId(text, &id) || group->pending().Find(id) != nullptr) return false;
    }
  }
  ctx.reply.Integer(0);
  return true;
}

void Xack(Context& ctx) {
  ReportGroup(ctx, ctx.args[2]);
  if (AcknowledgesNothing(ctx)) return;
  StreamId id;
  for (const std::string_view text : ctx.args.subspan(3)) {
    if (!StreamIdArg(ctx, text, &id)) return;
  }
  int64_t removed = 0;
  StreamWriter(ctx.db, ctx.args[1], kGroups)->ChangeGroup(ctx.args[2], [&](StreamGroup& group) {
    for (const std::string_view text : ctx.args.subspan(3)) {
      removed += ParseStreamId(text, &id) && group.RemovePending(id);
    }
  });
  ctx.reply.Integer(removed);
}

// --- XNACK ---

// How XNACK changes an entry's delivery count: kSilent decrements it, kFail leaves it unchanged,
// and kFatal sets it to kDeliveriesMax.
enum class NackMode : uint8_t { kSilent, kFail, kFatal };

struct NackArgs {
  NackMode mode = NackMode::kFail;
  std::vector<StreamId> ids;
  std::optional<uint64_t> deliveries;  // RETRYCOUNT
  bool force = false;                  // Also releases entries that are not pending.
};

NackArgs ParseNack(ArgParser& parser) {
  static constexpr Keyword<NackMode> kModes[] = {
      {"silent", NackMode::kSilent}, {"fail", NackMode::kFail}, {"fatal", NackMode::kFatal}};
  NackArgs nack;
  nack.mode = parser.Choose(kModes, "ERR mode must be SILENT, FAIL, or FATAL");
  Args ids;
  while (parser.More()) {
    if (parser.Eat("ids", 1)) {
      const int64_t count = parser.IntAtLeast(1, "ERR numids must be a positive integer");
      ids = parser.Take(static_cast<uint64_t>(count), "ERR number of IDs doesn't match numids");
    } else if (parser.Eat("retrycount", 1)) {
      const int64_t count = parser.Int();
      parser.Require(count >= 0, "ERR Invalid RETRYCOUNT value, must be >= 0");
      nack.deliveries = static_cast<uint64_t>(count);
    } else if (!parser.EatFlag("force", &nack.force)) {
      parser.Reject("ERR Unrecognized XNACK option '" + std::string(UpToNul(parser.Peek())) + "'");
    }
  }
  parser.Require(!ids.empty(), "ERR syntax error, expected IDS keyword");
  for (const std::string_view text : ids) {
    parser.Require(ParseStreamId(text, &nack.ids.emplace_back()), kInvalidStreamId);
  }
  return nack;
}

uint64_t DeliveriesAfter(const NackArgs& nack, uint64_t before) {
  if (nack.deliveries) return *nack.deliveries;
  if (nack.mode == NackMode::kFatal) return kDeliveriesMax;
  return nack.mode == NackMode::kSilent && before > 0 ? before - 1 : before;
}

void Xnack(Context& ctx) {
  ReportGroup(ctx, ctx.args[2]);
  const Stream* found = nullptr;
  const StreamGroup* found_group = nullptr;
  if (!FindStreamGroup(ctx, ctx.args[1], ctx.args[2], &found, &found_group)) return;
  ArgParser parser(ctx.args, 3);
  NackArgs nack = ParseNack(parser);
  if (!parser.Check(ctx)) return;
  SpendOnLookups(ctx, nack.ids.size());
  std::erase_if(nack.ids, [&](StreamId id) {
    return found_group->pending().Find(id) == nullptr &&
           (!nack.force || StreamLookup(*found).Find(id) == nullptr);
  });
  ctx.reply.Integer(static_cast<int64_t>(nack.ids.size()));
  if (nack.ids.empty()) return;
  const StreamWriter stream(ctx.db, ctx.args[1], kGroups);
  stream->ChangeGroup(ctx.args[2], [&](StreamGroup& group) {
    for (const StreamId id : nack.ids) {
      Spend(ctx.budget, CostOfPending({}, group.pending().Find(id) == nullptr));
      PendingEntry& entry = group.Release(id);
      entry.deliveries = DeliveriesAfter(nack, entry.deliveries);
    }
    if (!WantsEffects(ctx)) return;
    // Replicas may not support XNACK, so send them an XCLAIM for a consumer with an empty name.
    // Skip entries that were deleted from the stream, because XCLAIM would remove them from the
    // pending list.
    StreamLookup entries(*stream);
    std::erase_if(nack.ids, [&](StreamId id) { return entries.Find(id) == nullptr; });
    NoteClaims(ctx, ctx.args[1], group, /*consumer=*/"", nack.ids);
  });
}

// --- XCLAIM and XAUTOCLAIM ---

struct ClaimArgs {
  int64_t min_idle_ms = 0;
  std::vector<StreamId> ids;
  StreamId last_id;
  int64_t delivered_ms = 0;
  int64_t deliveries = -1;  // If negative, the count is incremented.
  bool force = false;
  bool only_ids = false;
};

bool ParseClaim(Context& ctx, ClaimArgs* claim) {
  ArgParser parser(ctx.args, 4);
  claim->min_idle_ms = parser.Int("ERR Invalid min-idle-time argument for XCLAIM");
  for (StreamId id; parser.More() && ParseStreamId(parser.Peek(), &id); parser.Next()) {
    claim->ids.push_back(id);
  }
  const int64_t now_ms = ctx.now_ms();
  claim->delivered_ms = now_ms;
  while (parser.More()) {
    if (parser.Eat("idle", 1)) {
      const int64_t idle_ms = parser.Int("ERR Invalid IDLE option argument for XCLAIM");
      const bool overflow = __builtin_sub_overflow(now_ms, idle_ms, &claim->delivered_ms);
      if (overflow) claim->delivered_ms = now_ms;
    } else if (parser.Eat("time", 1)) {
      const int64_t unix_ms = parser.Int("ERR Invalid TIME option argument for XCLAIM");
      claim->delivered_ms = unix_ms < 0 ? now_ms : ctx.db.access().FromUnixMs(unix_ms);
    } else if (parser.Eat("retrycount", 1)) {
      claim->deliveries = parser.Int("ERR Invalid RETRYCOUNT option argument for XCLAIM");
    } else if (parser.Eat("lastid", 1)) {
      claim->last_id = NextStreamId(parser);
    } else if (!parser.EatFlag("force", &claim->force) &&
               !parser.EatFlag("justid", &claim->only_ids)) {
      parser.Reject("ERR Unrecognized XCLAIM option '" + std::string(UpToNul(parser.Peek())) + "'");
    }
  }
  // If the delivery time is negative or in the future, use the current time instead of failing. The
  // client's clock may simply be ahead of the cluster's.
  if (claim->delivered_ms < 0 || claim->delivered_ms > now_ms) claim->delivered_ms = now_ms;
  return parser.Check(ctx);
}

// RESTORE can put a delivery time into the future, if the source's clock is ahead.
bool IsIdleFor(const Context& ctx, const PendingEntry& entry, int64_t min_idle_ms, int64_t now_ms) {
  if (min_idle_ms <= 0 && !Follows(ctx.db, keyspace::old::kSignedIdleTime)) return true;
  return entry.released() || now_ms - entry.delivered_ms >= min_idle_ms;
}

// Assigns an entry to the claiming consumer.
void Claim(Context& ctx, const ClaimArgs& claim, StreamId id, StreamGroup& group,
           StreamConsumer& consumer) {
  consumer.active_ms = ctx.now_ms();
  const bool forced = group.pending().Find(id) == nullptr;
  Spend(ctx.budget, CostOfPending(ctx.args[3], forced));
  PendingEntry& entry = group.Assign(id, consumer, claim.delivered_ms);
  if (forced) entry.deliveries = 1;
  if (claim.deliveries >= 0) {
    entry.deliveries = static_cast<uint64_t>(claim.deliveries);
  } else if (!claim.only_ids) {
    CountDelivery(entry);
  }
}

void NoteClaimed(const Context& ctx, const StreamGroup& group, const SeenConsumer& seen,
                 std::span<const StreamId> claimed, std::span<const StreamId> gone) {
  NotePending(ctx, ctx.args[1], group, seen, claimed);
  NoteForIds(ctx, {"xack", ctx.args[1], group.name}, gone);
}

// Replies with the claimed entries or their ids. All of them must be in the stream.
void ReplyClaimed(Context& ctx, const Stream& stream, const std::vector<StreamId>& ids,
                  bool only_ids) {
  ReplyBound bound(ctx);
  StreamLookup entries(stream);
  ctx.reply.Array(ids.size());
  for (const StreamId id : ids) {
    if (only_ids) {
      ReplyStreamId(ctx.reply, id);
    } else {
      ReplyStreamEntry(ctx.reply, *entries.Find(id));
      if (bound.Exceeded()) return;
    }
  }
}

void Xclaim(Context& ctx) {
  ReportGroup(ctx, ctx.args[2]);
  const Stream* found = nullptr;
  const StreamGroup* found_group = nullptr;
  if (!FindStreamGroup(ctx, ctx.args[1], ctx.args[2], &found, &found_group)) return;
  ClaimArgs claim;
  if (!ParseClaim(ctx, &claim)) return;
  SpendOnLookups(ctx, claim.ids.size());
  std::vector<StreamId> claimed;
  std::vector<StreamId> gone;  // Pending, but deleted from the stream.
  StreamWriter stream(ctx.db, ctx.args[1], kGroups);
  StreamLookup entries(*stream);
  stream->ChangeGroup(ctx.args[2], [&](StreamGroup& group) {
    const SeenConsumer seen = SeeConsumer(ctx, group, ctx.args[3]);
    if (claim.last_id > group.last_id) {
      group.last_id = claim.last_id;
      NoteGroupPosition(ctx, ctx.args[1], group);
    }
    for (const StreamId id : claim.ids) {
      if (entries.Find(id) == nullptr) {
        if (group.RemovePending(id)) gone.push_back(id);
        continue;
      }
      const PendingEntry* const entry = group.pending().Find(id);
      if (entry == nullptr && !claim.force) continue;
      if (entry != nullptr && !IsIdleFor(ctx, *entry, claim.min_idle_ms, ctx.now_ms())) continue;
      Claim(ctx, claim, id, group, seen.consumer);
      claimed.push_back(id);
    }
    NoteClaimed(ctx, group, seen, claimed, gone);
  });
  ReplyClaimed(ctx, *stream, claimed, claim.only_ids);
}

// Returns the cost of the copies of entries that XCLAIM returns more than once, because the call
// repeats their ids.
Cost ExcessOfClaim(const Command& /*command*/, Args args, const keyspace::Db& db) {
  if (Follows(db, keyspace::old::kCheapLookups)) return {};
  const Object* const object = db.FindNoTouch(args[1]);
  if (object == nullptr || object->type() != Type::kStream) return {};
  std::vector<StreamId> ids;
  ArgParser parser(args, 5);
  for (StreamId id; parser.More() && ParseStreamId(parser.Peek(), &id); parser.Next()) {
    ids.push_back(id);
  }
  for (; parser.More(); parser.Next()) {
    if (parser.Eat("justid")) return {};
  }
  std::ranges::sort(ids);
  StreamLookup entries(StreamOf(*object));
  Cost cost;
  for (auto first = ids.begin(); first != ids.end();) {
    const StreamId id = *first;
    const auto end = std::upper_bound(first, ids.end(), id);
    const int64_t copies = end - first - 1;
    first = end;
    const StreamEntry* const entry = copies > 0 ? entries.Find(id) : nullptr;
    if (entry == nullptr) continue;
    entry->ForEach([&](std::string_view field, std::string_view value) {
      cost.work += copies * (kElementWork / 5 + CopyWork(field.size() + value.size()));
      cost.growth += copies * ElementGrowth(field.size() + value.size());
    });
  }
  return cost;
}

bool ParseAutoclaim(Context& ctx, StreamId* start, int64_t* count, ClaimArgs* claim) {
  constexpr int64_t kCountMax = std::numeric_limits<int64_t>::max() / 16;
  constexpr std::string_view kBadCount = "ERR COUNT must be > 0";
  ArgParser parser(ctx.args, 4);
  claim->min_idle_ms = parser.Int("ERR Invalid min-idle-time argument for XAUTOCLAIM");
  if (!parser.Check(ctx) || !StreamStartArg(ctx, parser.Next(), start)) return false;
  while (parser.More()) {
    if (parser.Eat("count", 1)) {
      *count = parser.IntAtLeast(1, kBadCount);
      parser.Require(*count <= kCountMax, kBadCount);
    } else if (!parser.EatFlag("justid", &claim->only_ids)) {
      parser.Reject();
    }
  }
  claim->delivered_ms = ctx.now_ms();
  return parser.Check(ctx);
}

void Xautoclaim(Context& ctx) {
  ReportGroup(ctx, ctx.args[2]);
  constexpr int64_t kVisitedPerClaim = 10;
  StreamId next;
  int64_t count = 100;
  ClaimArgs claim;
  if (!ParseAutoclaim(ctx, &next, &count, &claim)) return;
  const Stream* found = nullptr;
  const StreamGroup* found_group = nullptr;
  if (!FindStreamGroup(ctx, ctx.args[1], ctx.args[2], &found, &found_group)) return;
  std::vector<StreamId> claimed;
  std::vector<StreamId> gone;  // Pending, but deleted from the stream.
  StreamWriter stream(ctx.db, ctx.args[1], kGroups);
  StreamLookup entries(*stream);
  stream->ChangeGroup(ctx.args[2], [&](StreamGroup& group) {
    const SeenConsumer seen = SeeConsumer(ctx, group, ctx.args[3]);
    const PendingEntry* entry = group.pending().AtOrAfter(next);
    for (int64_t visits = count * kVisitedPerClaim; visits > 0 && count > 0 && entry != nullptr;
         --visits) {
      const StreamId id = entry->id;
      Spend(ctx.budget, {.work = kElementWork});
      if (entries.Find(id) == nullptr) {
        group.RemovePending(id);
        gone.push_back(id);
        --count;
      } else if (IsIdleFor(ctx, *entry, claim.min_idle_ms, ctx.now_ms())) {
        Claim(ctx, claim, id, group, seen.consumer);
        claimed.push_back(id);
        --count;
      }
      next = id;
      entry = next.Increment() ? group.pending().AtOrAfter(next) : nullptr;
    }
    next = entry == nullptr ? StreamId() : entry->id;
    NoteClaimed(ctx, group, seen, claimed, gone);
  });
  ctx.reply.Array(3);
  ReplyStreamId(ctx.reply, next);
  ReplyClaimed(ctx, *stream, claimed, claim.only_ids);
  ctx.reply.Array(gone.size());
  for (const StreamId id : gone) ReplyStreamId(ctx.reply, id);
}

// --- XPENDING ---

// Replies with the name of the entry's consumer. A reply may repeat a long name for each entry, so
// the copy is deferred if possible. If this returns false, the handler must return.
bool ReplyOwner(Context& ctx, const StreamGroup& group, const PendingEntry& entry) {
  if (entry.released()) {
    ctx.reply.Bulk("");
    return true;
  }
  const Cow<std::string>& name = group.OwnerOf(entry).name;
  if (CopyBudget(ctx).Take(name->size()) || ctx.deferred == nullptr) {
    ctx.reply.Bulk(*name);
    return true;
  }
  if (!ctx.deferred->Accepts()) return false;
  ctx.deferred->Add(ctx.reply, name->size(), [name](ReplyWriter& reply) {
    reply.Bulk(*name);
    return true;
  });
  return true;
}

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
  Spend(ctx.budget, {.work = static_cast<int64_t>(group.consumer_count()) * kElementWork / 10});
  std::vector<const StreamConsumer*> owners;
  group.ForEachConsumer([&](const StreamConsumer& consumer) {
    if (!consumer.pending.empty()) owners.push_back(&consumer);
  });
  ctx.reply.Array(owners.size());
  for (const StreamConsumer* const owner : owners) {
    ctx.reply.Array(2);
    ctx.reply.Bulk(*owner->name);
    ctx.reply.BulkInteger(static_cast<int64_t>(owner->pending.size()));
  }
}

struct PendingArgs {
  int64_t min_idle_ms = 0;
  StreamRange range;
  std::string_view consumer;
  bool has_consumer = false;
};

bool ParsePending(Context& ctx, PendingArgs* pending) {
  ArgParser parser(ctx.args, 3);
  if (parser.Eat("idle")) pending->min_idle_ms = parser.Int();
  parser.Require(parser.rest().size() >= 3);
  const std::string_view from = parser.Next();
  const std::string_view to = parser.Next();
  pending->range.limit = static_cast<uint64_t>(std::max<int64_t>(parser.Int(), 0));
  pending->has_consumer = !parser.done();
  pending->consumer = parser.Peek();
  return parser.Check(ctx) && StreamIntervalArg(ctx, from, to, &pending->range);
}

void ReplyPending(Context& ctx, const StreamGroup& group, const PendingArgs& args) {
  std::vector<const PendingEntry*> found;
  // Returns false to stop.
  const auto take = [&](const PendingEntry& entry) {
    if (found.size() >= args.range.limit || entry.id > args.range.to) return false;
    Spend(ctx.budget, {.work = kElementWork / 10});
    if (IsIdleFor(ctx, entry, args.min_idle_ms, ctx.display_ms())) found.push_back(&entry);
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
  ReplyBound bound(ctx);
  ctx.reply.Array(found.size());
  for (const PendingEntry* const entry : found) {
    ctx.reply.Array(4);
    ReplyStreamId(ctx.reply, entry->id);
    if (!ReplyOwner(ctx, group, *entry) || bound.Exceeded()) return;
    ctx.reply.Integer(entry->released() ? -1 : ShownIdleMs(ctx, entry->delivered_ms));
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

// The summary visits every consumer, and IDLE may pass over every entry.
bool AsksForFewPending(Args args) {
  if (args.size() < 6 || EqualsIgnoreCase(args[3], "idle")) return false;
  ArgParser parser(args, 5);
  return parser.Int() <= static_cast<int64_t>(kShortCount);
}

// --- XINFO ---

bool IsNeverBounded(Args /*args*/) { return false; }
bool LacksFull(Args args) { return args.size() == 3; }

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

// Replies with the group's entries-read and lag fields. A value that is unknown is sent as null.
void ReplyProgress(Context& ctx, const Stream& stream, const StreamGroup& group) {
  ReplyWriter& reply = ctx.reply;
  const auto reply_known = [&](std::string_view name, std::optional<int64_t> number) {
    reply.Bulk(name);
    number ? reply.Integer(*number) : reply.Null();
  };
  const bool known = group.entries_read != StreamGroup::kUnknown;
  reply_known("entries-read", known ? std::optional(group.entries_read) : std::nullopt);
  const bool counted = Follows(ctx.db, keyspace::old::kUnboundedLag);
  reply_known("lag", counted ? stream.CountedLag(group) : stream.Lag(group));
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
  ctx.reply.Array(group->consumer_count());
  group->ForEachConsumer([&](const StreamConsumer& consumer) {
    ctx.reply.Map(4);
    ReplyName(ctx.reply, *consumer.name);
    ReplyNumber(ctx.reply, "pending", static_cast<int64_t>(consumer.pending.size()));
    ReplyNumber(ctx.reply, "idle", ShownIdleMs(ctx, consumer.seen_ms));
    const bool never = consumer.active_ms == StreamConsumer::kNever;
    ReplyNumber(ctx.reply, "inactive", never ? -1 : ShownIdleMs(ctx, consumer.active_ms));
  });
}

void InfoGroups(Context& ctx) {
  const Stream* stream = nullptr;
  if (!FindStreamToDescribe(ctx, &stream)) return;
  ctx.reply.Array(stream->groups().size());
  stream->groups().ForEach([&](const Cow<StreamGroup>& group) {
    ctx.reply.Map(6);
    ReplyName(ctx.reply, group->name);
    ReplyNumber(ctx.reply, "consumers", static_cast<int64_t>(group->consumer_count()));
    ReplyNumber(ctx.reply, "pending", static_cast<int64_t>(group->pending().size()));
    ReplyId(ctx.reply, "last-delivered-id", group->last_id);
    ReplyProgress(ctx, *stream, *group);
  });
}

// Replies with one group of XINFO STREAM FULL. Lists up to `limit` pending entries for the group
// and for each consumer. If this returns false, the handler must return.
bool ReplyWholeGroup(Context& ctx, const Stream& stream, const StreamGroup& group, uint64_t limit,
                     ReplyBound& bound) {
  ReplyWriter& reply = ctx.reply;
  const bool has_released = !group.released().empty();
  reply.Map(has_released ? 8 : 7);
  ReplyName(reply, group.name);
  ReplyId(reply, "last-delivered-id", group.last_id);
  ReplyProgress(ctx, stream, group);
  ReplyNumber(reply, "pel-count", static_cast<int64_t>(group.pending().size()));
  if (has_released)
    ReplyNumber(reply, "nacked-count", static_cast<int64_t>(group.released().size()));
  reply.Bulk("pending");
  uint64_t left = std::min<uint64_t>(limit, group.pending().size());
  reply.Array(left);
  bool goes_on = true;
  group.pending().VisitFrom(StreamId(), [&](const PendingEntry& entry) {
    if (left-- == 0) return false;
    reply.Array(4);
    ReplyStreamId(reply, entry.id);
    goes_on = ReplyOwner(ctx, group, entry) && !bound.Exceeded();
    if (!goes_on) return false;
    reply.Integer(entry.released() ? 0 : ShownUnixMs(ctx, entry.delivered_ms));
    reply.Integer(static_cast<int64_t>(entry.deliveries));
    return true;
  });
  if (!goes_on) return false;
  reply.Bulk("consumers");
  reply.Array(group.consumer_count());
  group.ForEachConsumer([&](const StreamConsumer& consumer) {
    reply.Map(5);
    ReplyName(reply, *consumer.name);
    ReplyNumber(reply, "seen-time", ShownUnixMs(ctx, consumer.seen_ms));
    const bool never = consumer.active_ms == StreamConsumer::kNever;
    ReplyNumber(reply, "active-time", never ? -1 : ShownUnixMs(ctx, consumer.active_ms));
    ReplyNumber(reply, "pel-count", static_cast<int64_t>(consumer.pending.size()));
    reply.Bulk("pending");
    left = std::min<uint64_t>(limit, consumer.pending.size());
    reply.Array(left);
    consumer.pending.VisitFrom(StreamId(), [&](const StreamId& id) {
      if (left-- == 0) return false;
      const PendingEntry& entry = *group.pending().Find(id);
      reply.Array(3);
      ReplyStreamId(reply, id);
      reply.Integer(ShownUnixMs(ctx, entry.delivered_ms));
      reply.Integer(static_cast<int64_t>(entry.deliveries));
      return true;
    });
  });
  return true;
}

void ReplyEdge(ReplyWriter& reply, std::string_view name, const Stream& stream, bool last) {
  reply.Bulk(name);
  if (stream.size() == 0) return reply.Null();
  stream.ForEach({.limit = 1, .reverse = last},
                 [&](const StreamEntry& entry) { ReplyStreamEntry(reply, entry); });
}

// Parses [FULL [COUNT count]].
bool ParseFull(Context& ctx, bool* full, uint64_t* limit) {
  ArgParser parser(ctx.args, 3);
  *full = parser.Eat("full");
  *limit = 10;
  if (*full && parser.rest().size() == 2 && parser.Eat("count")) {
    const int64_t count = parser.Int();
    if (count >= 0) *limit = count == 0 ? UINT64_MAX : static_cast<uint64_t>(count);
  }
  if (!parser.done()) parser.Fail(SubcommandError(ctx.args, "XINFO"));
  return parser.Check(ctx);
}

constexpr size_t kProducerFields = 6;

void ReplyProducers(ReplyWriter& reply, const keyspace::StreamProducers& producers) {
  ReplyNumber(reply, "idmp-duration", static_cast<int64_t>(producers.limits.duration_s));
  ReplyNumber(reply, "idmp-maxsize", static_cast<int64_t>(producers.limits.records));
  ReplyNumber(reply, "pids-tracked", static_cast<int64_t>(producers.producer_count()));
  ReplyNumber(reply, "iids-tracked", static_cast<int64_t>(producers.record_count()));
  ReplyNumber(reply, "iids-added", static_cast<int64_t>(producers.added));
  ReplyNumber(reply, "iids-duplicates", static_cast<int64_t>(producers.duplicates));
}

// Implements XINFO STREAM. Replies as Valkey does, and adds Redis 8's extra fields only if the
// stream uses Redis 8 features.
void InfoStream(Context& ctx) {
  const Stream* found = nullptr;
  if (!FindStreamToDescribe(ctx, &found)) return;
  bool full = false;
  uint64_t limit = 0;
  if (!ParseFull(ctx, &full, &limit)) return;
  const Stream& stream = *found;
  const auto leaves = static_cast<int64_t>(stream.leaf_count());
  const bool has_producers = stream.producers() != nullptr && stream.producers()->in_use();
  ReplyBound bound(ctx);
  ctx.reply.Map((full ? 9 : 10) + (has_producers ? kProducerFields : 0));
  ReplyNumber(ctx.reply, "length", static_cast<int64_t>(stream.size()));
  // Kiwi's streams have no radix tree. Report the number of leaves, and about as many nodes as
  // Redis would need for them.
  ReplyNumber(ctx.reply, "radix-tree-keys", leaves);
  ReplyNumber(ctx.reply, "radix-tree-nodes", std::max<int64_t>(2 * leaves, 1));
  ReplyId(ctx.reply, "last-generated-id", stream.last_id);
  ReplyId(ctx.reply, "max-deleted-entry-id", stream.max_deleted_id);
  ReplyNumber(ctx.reply, "entries-added", static_cast<int64_t>(stream.entries_added));
  ReplyId(ctx.reply, "recorded-first-entry-id", stream.first_entry());
  if (has_producers) ReplyProducers(ctx.reply, *stream.producers());
  if (!full) {
    ReplyNumber(ctx.reply, "groups", static_cast<int64_t>(stream.groups().size()));
    ReplyEdge(ctx.reply, "first-entry", stream, /*last=*/false);
    ReplyEdge(ctx.reply, "last-entry", stream, /*last=*/true);
    return;
  }
  ctx.reply.Bulk("entries");
  if (!ReplyStreamRange(ctx, stream, {.limit = limit})) return;
  bound.RestartCount();  // Only the groups are bounded, because they repeat the names of consumers.
  ctx.reply.Bulk("groups");
  ctx.reply.Array(stream.groups().size());
  stream.groups().VisitFrom({}, [&](const Cow<StreamGroup>& group) {
    return ReplyWholeGroup(ctx, stream, *group, limit, bound);
  });
}

// --- specs ---

constexpr CommandSpec kXgroupSubcommands[] = {
    Spec("create", GroupCreate, -5, kWrite | kDenyOom, SubcommandKey(kKeyRW | kKeyInsert),
         {"key group (id | $) [MKSTREAM] [ENTRIESREAD count]", "5.0.0", "O(1)",
          "Adds a consumer group to a stream."},
         {.events = {'t', "xgroup-create"}, .cost = NoCost}),
    Spec("createconsumer", CreateConsumer, 5, kWrite | kDenyOom, SubcommandKey(kKeyRW | kKeyInsert),
         {"key group consumer", "6.2.0", "O(1)", "Creates a consumer."},
         {.events = {'t', "xgroup-createconsumer"}, .cost = NoCost}),
    Spec("delconsumer", DeleteConsumer, 5, kWrite, SubcommandKey(kKeyRW | kKeyDelete),
         {"key group consumer", "5.0.0", "O(N) where N is the number of its pending entries",
          "Removes a consumer and its pending entries."},
         {.events = {'t', "xgroup-delconsumer"}, .cost = NoCost}),
    Spec("destroy", GroupDestroy, 4, kWrite, SubcommandKey(kKeyRW | kKeyDelete),
         {"key group", "5.0.0", "O(N) where N is the number of pending entries",
          "Removes a consumer group."},
         {.events = {'t', "xgroup-destroy"}, .cost = NoCost}),
    Spec("help", ReplySubcommands, 2, kLoading | kStale, kNoKeys,
         {"", "5.0.0", "O(1)", kHelpSummary}, {.cost = NoCost}),
    Spec("setid", GroupSetId, -5, kWrite, SubcommandKey(kKeyRW | kKeyUpdate),
         {"key group (id | $) [ENTRIESREAD count]", "5.0.0", "O(1)",
          "Sets the id after which a consumer group continues reading."},
         // The admission of a later XREADGROUP must see how many entries it will deliver.
         {.ends_batch = true, .events = {'t', "xgroup-setid"}, .cost = NoCost}),
};

constexpr CommandSpec kXinfoSubcommands[] = {
    Spec("consumers", InfoConsumers, 4, kReadOnly, SubcommandKey(kKeyRO | kKeyAccess),
         {"key group", "5.0.0", "O(N) where N is the number of consumers",
          "Lists the consumers of a group."},
         {.tips = kAnyReply, .is_bounded = IsNeverBounded, .cost = NoCost}),
    Spec("groups", InfoGroups, 3, kReadOnly, SubcommandKey(kKeyRO | kKeyAccess),
         {"key", "5.0.0", "O(N) where N is the number of groups",
          "Lists the consumer groups of a stream."},
         {.is_bounded = IsNeverBounded, .cost = NoCost}),
    Help("5.0.0"),
    Spec("stream", InfoStream, -3, kReadOnly, SubcommandKey(kKeyRO | kKeyAccess),
         {"key [FULL [COUNT count]]", "5.0.0", "O(1), and O(N) for N entries that FULL answers",
          "Describes the state of a stream."},
         {.is_bounded = LacksFull, .cost = NoCost}),
};

constexpr CommandSpec kStreamGroupCommands[] = {
    Spec("xgroup", nullptr, -2, 0, kNoKeys,
         {"", "5.0.0", "Depends on the subcommand", "Creates and changes consumer groups."},
         {.subcommands = kXgroupSubcommands}),
    Spec("xack", Xack, -4, kWrite | kFast, kUpdatesKey,
         {"key group id...", "5.0.0", "O(log(N)) for each id",
          "Acknowledges entries, so that they are no longer pending in a consumer group."},
         {.no_op = {AcknowledgesNothing}, .cost = NoCost}),
    Spec("xnack", Xnack, -7, kWrite | kFast, kUpdatesKey,
         {"key group (SILENT | FAIL | FATAL) IDS numids id... [RETRYCOUNT count] [FORCE]", "8.8.0",
          "O(log(N)) for each id",
          "Releases pending entries, so that any consumer can claim them at once."},
         {.events = {'t'}, .effect = effects::AsNoted, .cost = NoCost}),
    Spec("xclaim", Xclaim, -6, kWrite | kFast, kUpdatesKey,
         {"key group consumer min-idle-time id... [IDLE milliseconds] [TIME "
          "unix-time-milliseconds] [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID id]",
          "5.0.0", "O(log(N)) for each id", "Transfers pending entries to another consumer."},
         {.tips = kAnyReply,
          .events = {'t'},
          .effect = effects::AsNoted,
          .cost = NoCost,
          .excess = ExcessOfClaim}),
    Spec("xautoclaim", Xautoclaim, -6, kWrite | kFast, kDeletesFromKey,
         {"key group consumer min-idle-time start-id [COUNT count] [JUSTID]", "6.2.0",
          "O(M*log(N)) where M is the number of entries looked at",
          "Transfers entries that have been pending for too long to another consumer."},
         {.tips = kAnyReply,
          .fast_args_max = 0,
          .events = {'t'},
          .effect = effects::AsNoted,
          .cost = MeteredCost}),
    Spec("xinfo", nullptr, -2, 0, kNoKeys,
         {"", "5.0.0", "Depends on the subcommand", "Inspects streams and their consumer groups."},
         {.subcommands = kXinfoSubcommands}),
    Spec("xpending", Xpending, -3, kReadOnly, kReadsKey,
         {"key group [[IDLE min-idle-time] start-id end-id count [consumer]]", "5.0.0",
          "O(log(N)+M) where M is the number of entries returned or left out",
          "Returns the pending entries of a consumer group, or a summary of them."},
         {.tips = kAnyReply, .is_bounded = AsksForFewPending, .cost = NoCost}),
};

}  // namespace

Family StreamGroupCommands() { return {Group::kStream, kStreamGroupCommands}; }

}  // namespace kiwi::commands
