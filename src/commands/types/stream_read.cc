// XREAD and XREADGROUP. The handlers themselves never wait; core/blocking.h explains how BLOCK
// works.
//
// XREADGROUP CLAIM first takes over entries that are idle or were released by XNACK, and then reads
// new entries. As in Redis, it steps over pending entries that were deleted from the stream.
#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <optional>
#include <string>
#include <unordered_map>
#include <unordered_set>
#include <utility>
#include <vector>

#include "base/hash.h"
#include "base/thresholds.h"
#include "commands/core/blocking.h"
#include "commands/core/budget.h"
#include "commands/core/key_events.h"
#include "commands/core/spec.h"
#include "commands/types/effects.h"
#include "commands/types/stream_args.h"
#include "keyspace/old_rules.h"

namespace kiwi::commands {

using keyspace::Db;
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

namespace {

constexpr StreamId kUndelivered = StreamId::Max();  // ">"
// An XREADGROUP that finds no entries still has to update its consumer's seen time, which takes a
// log entry. To limit the cost, the time is updated at most once per this interval.
constexpr int64_t kSeenPrecisionMs = 1000;

struct ReadArgs {
  bool grouped = false;  // XREADGROUP
  std::string_view group = {};
  std::string_view consumer = {};
  std::optional<int64_t> block_ms = {};
  std::optional<int64_t> claim_idle_ms = {};  // CLAIM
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
  // With CLAIM, refuse a repeated key. Each repetition would step over the deleted entries again,
  // and in Blocking::ready there is no budget to limit that work.
  if (read->claim_idle_ms) {
    const std::unordered_set<std::string_view, StringHash> distinct(read->keys.begin(),
                                                                    read->keys.end());
    parser.Require(distinct.size() == read->keys.size(), "ERR CLAIM cannot read a key twice");
  }
}

// Parses all arguments. The keys are found even if an earlier option has an invalid value.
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
    } else if (eat_group_option("claim", "CLAIM", 1)) {
      read.claim_idle_ms = parser.Int("ERR min-idle-time is not an integer or out of range");
      parser.Require(read.claim_idle_ms >= 0, "ERR min-idle-time must be a positive integer");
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
  const ReadArgs read = ParseRead(args, kGrouped);
  return read.limit <= kShortCount && !read.claim_idle_ms;
}

template <bool kGrouped>
std::optional<int64_t> BlockMs(Args args) {
  const ReadArgs read = ParseRead(args, kGrouped);
  return read.error.empty() ? read.block_ms : std::nullopt;
}

// Resolves the special ids "$" and "+": sets *id to the id after which reading starts. Returns
// false for any other text.
bool MomentId(const Db& db, std::string_view text, const Stream* stream, StreamId* id) {
  text = UpToNul(text);
  if (text != "$" && text != "+") return false;
  const bool from_start = stream == nullptr || (text == "+" && stream->size() == 0);
  *id = from_start ? StreamId() : stream->last_id;
  if (text == "$" || from_start) return true;
  if (!Follows(db, keyspace::old::kLastIdMayBeDeleted)) *id = stream->last_entry();
  id->Decrement();  // The reply starts with the last entry.
  return true;
}

// Sets *id to the id after which to start reading the i-th stream. Returns an error message, or an
// empty string on success.
std::string ResolveId(const ReadArgs& read, const Db& db, size_t i, const Object* object,
                      StreamId* id) {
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
    if (MomentId(db, text, stream, id)) return {};
    if (text == ">") {
      return "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> "
             "<consumer> option.";
    }
  }
  return ParseStreamId(read.ids[i], id) ? std::string() : std::string(kInvalidStreamId);
}

// Returns the time since the entry's last delivery. As in Redis, an entry released by XNACK counts
// as having been idle since the Unix epoch.
int64_t IdleMs(const Db& db, const PendingEntry& entry) {
  if (entry.released()) return db.access().ToUnixMs(db.display_ms());
  return std::max<int64_t>(db.display_ms() - entry.delivered_ms, 0);
}

// An entry that CLAIM takes, with its idle time and delivery count from before the claim.
struct ClaimedEntry {
  StreamId id;
  int64_t idle_ms = 0;
  uint64_t deliveries = 0;
};

struct Claimable {
  std::vector<ClaimedEntry> entries;
  int64_t examined = 0;  // Also counts entries that were deleted from the stream.
};

// Finds up to `limit` entries that CLAIM may take. Entries released by XNACK come first, in order
// of release. The others follow, ordered by falling idle time and then by id.
Claimable FindClaimable(const ReadArgs& read, const Db& db, const Stream& stream, uint64_t limit) {
  Claimable found;
  if (!read.claim_idle_ms || stream.size() == 0) return found;
  const int64_t min_idle_ms = *read.claim_idle_ms;
  const StreamGroup& group = *stream.FindGroup(read.group);
  StreamLookup entries(stream);
  const auto wants_more = [&] { return found.entries.size() < limit; };
  const auto offer = [&](const PendingEntry& entry, int64_t least_idle_ms) {
    const int64_t idle_ms = IdleMs(db, entry);
    if (!wants_more() || idle_ms < least_idle_ms) return false;
    ++found.examined;
    if (entries.Find(entry.id) != nullptr)
      found.entries.push_back({entry.id, idle_ms, entry.deliveries});
    return true;
  };
  group.released().VisitFrom(0, [&](const keyspace::ReleasedEntry& entry) {
    return offer(*group.pending().Find(entry.id), min_idle_ms);
  });
  group.VisitByDelivery(stream.first_entry(), [&](const PendingEntry& entry) {
    return offer(entry, std::max<int64_t>(min_idle_ms, 1));
  });
  if (min_idle_ms > 0 || !wants_more()) return found;
  // Entries with an idle time of 0 are taken in id order, even if RESTORE has put their delivery
  // times into the future. This scan skips only entries that were examined above.
  group.pending().VisitFrom(stream.first_entry(), [&](const PendingEntry& entry) {
    return entry.released() || IdleMs(db, entry) > 0 || offer(entry, 0);
  });
  return found;
}

bool HasUndelivered(const Stream& stream, const StreamGroup& group) {
  return stream.size() > 0 && stream.last_entry() > group.last_id;
}

// Returns true if the reply of XREAD or XREADGROUP will include this stream even if CLAIM finds
// nothing.
bool HasEntriesWithoutClaim(const ReadArgs& read, const Stream& stream, StreamId after) {
  if (!read.grouped) return stream.size() > 0 && stream.last_entry() > after;
  // A read of the consumer's pending entries always includes the stream, even if there are none.
  return after != kUndelivered || HasUndelivered(stream, *stream.FindGroup(read.group));
}

// Returns true if XREADGROUP has to create its consumer, or to update the consumer's seen time.
bool MustSeeConsumer(const ReadArgs& read, const Db& db, const Stream& stream) {
  const StreamConsumer* const consumer = stream.FindGroup(read.group)->FindConsumer(read.consumer);
  return consumer == nullptr || consumer->seen_ms <= db.display_ms() - kSeenPrecisionMs;
}

// Returns true if the call has something to return or to change.
bool HasWork(const ReadArgs& read, const Db& db, const Stream& stream, StreamId after) {
  if (HasEntriesWithoutClaim(read, stream, after)) return true;
  return read.grouped && (MustSeeConsumer(read, db, stream) ||
                          !FindClaimable(read, db, stream, /*limit=*/1).entries.empty());
}

template <bool kGrouped>
bool IsReady(Args args, const Db& db) {
  const ReadArgs read = ParseRead(args, kGrouped);
  if (!read.error.empty() || !read.block_ms) return true;
  for (size_t i = 0; i < read.keys.size(); ++i) {
    const Object* const object = db.FindNoTouch(read.keys[i]);
    StreamId id;
    if (!ResolveId(read, db, i, object, &id).empty()) return true;
    if (object != nullptr && HasWork(read, db, StreamOf(*object), id)) return true;
  }
  return false;
}

// The reply for one stream.
struct StreamResult {
  bool any = false;
  std::vector<ClaimedEntry> claimed = {};  // Comes before the range in the reply.
  StreamRange range = {.limit = 0};
  // If set, the reply lists these pending entries instead of the range.
  std::optional<std::vector<StreamId>> history = {};
};

// --- XREADGROUP ---

// Assigns the entries that CLAIM has found to the consumer.
void ClaimIdle(Context& ctx, const ReadArgs& read, size_t i,
               const std::vector<ClaimedEntry>& claimed, StreamGroup& group,
               const SeenConsumer& seen) {
  std::vector<StreamId> ids;
  for (const ClaimedEntry& entry : claimed) {
    Spend(ctx.budget, CostOfPending(read.consumer, /*is_new=*/false));
    seen.consumer.active_ms = ctx.now_ms();
    CountDelivery(group.Assign(entry.id, seen.consumer, ctx.now_ms()));
    ids.push_back(entry.id);
  }
  if (!ids.empty()) NotePending(ctx, read.keys[i], group, seen, ids);
}

// Delivers up to `limit` entries that no consumer of the group has received yet.
StreamRange Deliver(Context& ctx, const ReadArgs& read, size_t i, const Stream& stream,
                    StreamGroup& group, const SeenConsumer& seen, uint64_t limit) {
  StreamConsumer& consumer = seen.consumer;
  StreamRange range{.from = group.last_id, .limit = limit};
  range.from.Increment();
  std::vector<StreamId> delivered;
  stream.ForEach(range, [&](const StreamEntry& entry) {
    stream.NoteRead(group, entry.id);
    Spend(ctx.budget, CostOfPending(read.consumer, !read.acknowledged));
    if (read.acknowledged) return;
    consumer.active_ms = ctx.now_ms();
    if (WantsEffects(ctx)) delivered.push_back(entry.id);
    group.Assign(entry.id, consumer, ctx.now_ms()).deliveries = 1;
  });
  range.to = group.last_id;
  NotePending(ctx, read.keys[i], group, seen, delivered);
  NoteGroupPosition(ctx, read.keys[i], group);
  return range;
}

// Redelivers the consumer's pending entries whose ids are greater than `after`.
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
    CountDelivery(group.Assign(id, seen.consumer, ctx.now_ms()));
  }
  NotePending(ctx, read.keys[i], group, seen, delivered);
  return ids;
}

StreamResult ReadGroup(Context& ctx, const ReadArgs& read, size_t i, StreamId after) {
  const Stream& before = StreamOf(*ctx.db.FindNoTouch(read.keys[i]));
  StreamResult found;
  if (read.claim_idle_ms) {
    Claimable claimable;
    if (after == kUndelivered) claimable = FindClaimable(read, ctx.db, before, read.limit);
    int64_t work = claimable.examined * 4 * kElementWork;
    if (Follows(ctx.db, keyspace::old::kCheapLookups))
      work =
          static_cast<int64_t>(before.FindGroup(read.group)->pending().size()) * kElementWork / 2;
    Spend(ctx.budget, {.work = work});
    found.claimed = std::move(claimable.entries);
  }
  found.any = !found.claimed.empty() || HasEntriesWithoutClaim(read, before, after);
  if (!found.any && !MustSeeConsumer(read, ctx.db, before)) return {};
  StreamWriter stream(ctx.db, read.keys[i], StreamWriter::Of::kGroups);
  stream->ChangeGroup(read.group, [&](StreamGroup& group) {
    const SeenConsumer seen = SeeConsumer(ctx, group, read.consumer);
    if (!found.any) {
      NotePending(ctx, read.keys[i], group, seen, {});
    } else if (after == kUndelivered) {
      ClaimIdle(ctx, read, i, found.claimed, group, seen);
      const uint64_t left = read.limit - found.claimed.size();
      if (left == 0 || !HasUndelivered(*stream, group)) return;
      found.range = Deliver(ctx, read, i, *stream, group, seen, left);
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

// Writes the reply to XREADGROUP CLAIM, in which each entry also has its idle time and previous
// delivery count. Both numbers are 0 for new entries.
void ReplyWithClaimed(Context& ctx, const Stream& stream, const StreamResult& found) {
  const auto reply = [&](const StreamEntry& entry, const ClaimedEntry& before) {
    ReplyStreamEntry(ctx.reply, entry, 2);
    ctx.reply.Integer(before.idle_ms);
    ctx.reply.Integer(static_cast<int64_t>(before.deliveries));
  };
  ctx.reply.Array(found.claimed.size() + stream.Count(found.range));
  StreamLookup entries(stream);
  for (const ClaimedEntry& claimed : found.claimed) reply(*entries.Find(claimed.id), claimed);
  stream.ForEach(found.range, [&](const StreamEntry& entry) { reply(entry, {}); });
}

// --- XREAD, and the handler of both commands ---

StreamResult ReadStream(Context& ctx, const ReadArgs& read, size_t i, StreamId after) {
  const Object* const object = ctx.db.FindNoTouch(read.keys[i]);
  if (object == nullptr || !HasEntriesWithoutClaim(read, StreamOf(*object), after)) return {};
  StreamRange range{.from = after, .limit = read.limit};
  range.from.Increment();
  return {.any = true, .range = range};
}

// Finds, for each stream, the id after which to start reading. Returns false after replying with an
// error.
bool FindIds(Context& ctx, const ReadArgs& read, std::vector<StreamId>* ids) {
  std::string error = read.error;
  ids->resize(read.keys.size());
  for (size_t i = 0; i < ids->size() && error.empty(); ++i) {
    error = ResolveId(read, ctx.db, i, ctx.db.Find(read.keys[i]), &(*ids)[i]);
  }
  if (!error.empty()) ctx.reply.Error(error);
  return error.empty();
}

// NoOp::answer for XREADGROUP. If the call has nothing to do, answers it without writing to the
// log. As a result, polling by an idle consumer costs at most one log entry per second.
bool ReadsNothing(Context& ctx) {
  const ReadArgs read = ParseRead(ctx.args, /*grouped=*/true);
  // Leave it to the budget if looking up long names in many streams would take long.
  if (read.keys.size() * (read.group.size() + read.consumer.size()) > kMaxBytesAtOnce) return false;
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
  if (kGrouped) ReportGroup(ctx, read.group);

  // If a key is given twice, the second read gets only the entries that the first did not take.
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
    } else if (read.claim_idle_ms) {
      ReplyWithClaimed(ctx, stream, found[i]);
    } else if (!ReplyStreamRange(ctx, stream, found[i].range)) {
      return;
    }
    if (bound.Exceeded()) return;
  }
}

// Returns the cost of the replies for keys that XREADGROUP names again and again, and of looking up
// or storing its names in every stream but the first.
Cost ExcessOfGroupRead(const Command& command, Args args, const Db& db) {
  if (Follows(db, keyspace::old::kCheapLookups)) return CostOfRepeatedKeys(command, args, db);
  const ReadArgs read = ParseRead(args, /*grouped=*/true);
  if (read.keys.size() < 2) return {};
  const auto further = static_cast<int64_t>(read.keys.size() - 1);
  Cost cost = CostOfRepeatedCopies(command, args, db);
  cost.work += further * 2 * CopyWork(read.group.size() + read.consumer.size());
  cost.growth += further * static_cast<int64_t>(read.consumer.size());
  return cost;
}

// Returns the memory of the pending entries that XREADGROUP adds.
uint64_t GrowthOfGroupRead(Args args, const Db* db) {
  constexpr uint64_t kBytesPerPending = 96;
  const ReadArgs read = ParseRead(args, /*grouped=*/true);
  if (read.acknowledged || !read.error.empty()) return 0;
  uint64_t count = 0;
  std::unordered_map<const Stream*, uint64_t> limits;  // A call may name a stream many times.
  for (size_t i = 0; i < read.keys.size(); ++i) {
    if (UpToNul(read.ids[i]) != ">") continue;
    if (db == nullptr) {
      if (read.limit > kShortCount - count) return kUnknownGrowth;
      count += read.limit;
      continue;
    }
    const Object* const object = db->FindNoTouch(read.keys[i]);
    if (object == nullptr || object->type() != keyspace::Type::kStream) continue;
    const Stream& stream = StreamOf(*object);
    limits[&stream] += std::min(read.limit, stream.size());
  }
  for (const auto& [stream, limit] : limits) {
    const StreamGroup* const group = stream->FindGroup(read.group);
    count +=
        stream->Count({.from = group != nullptr ? group->last_id : StreamId(), .limit = limit});
  }
  return count * kBytesPerPending;
}

// Blocking::servable for XREAD: one new entry serves all waiting clients.
size_t AllReaders(const Object& /*stream*/, std::string_view /*queue*/) {
  return Blocking::kAllClients;
}

// Clients blocked on a group wait in one of two queues, depending on whether they use CLAIM,
// because only CLAIM can take an entry released by XNACK. A queue's name is the group's prefix,
// followed by one of these bytes.
constexpr char kClaimingQueue = 'c';
constexpr char kPlainQueue = 'p';

std::string QueueOfGroup(Args args) {
  const ReadArgs read = ParseRead(args, /*grouped=*/true);
  return GroupQueuePrefix(read.group) + (read.claim_idle_ms ? kClaimingQueue : kPlainQueue);
}

// Returns false if no entry that XNACK has released is still in the stream. This runs after every
// change of the key, so it gives up after a few deleted entries, and lets a woken client search.
bool MayOfferReleased(const Stream& stream, const StreamGroup& group) {
  constexpr int kLookupsMax = 16;
  int lookups = 0;
  bool offers = false;
  StreamLookup entries(stream);
  group.released().VisitFrom(0, [&](const keyspace::ReleasedEntry& entry) {
    offers = ++lookups > kLookupsMax || entries.Find(entry.id) != nullptr;
    return !offers;
  });
  return offers;
}

// Blocking::servable for XREADGROUP.
size_t GroupReaders(const Object& object, std::string_view queue) {
  const Stream& stream = StreamOf(object);
  const StreamGroup* const group = stream.FindGroup(queue.substr(0, queue.size() - 2));
  if (group == nullptr) return Blocking::kGone;
  if (HasUndelivered(stream, *group))
    return static_cast<size_t>(std::max<int64_t>(1, stream.Lag(*group).value_or(1)));
  return queue.back() == kClaimingQueue && MayOfferReleased(stream, *group) ? 1 : 0;
}

size_t DemandOfGroupRead(Args args) {
  const ReadArgs read = ParseRead(args, /*grouped=*/true);
  const bool only_new =
      read.error.empty() && !read.claim_idle_ms &&
      std::ranges::all_of(read.ids, [](std::string_view id) { return id == ">"; });
  return only_new ? read.limit : 0;
}

// Returns how long a blocked XREADGROUP CLAIM should wait before checking again for entries that
// have become idle enough to claim. Returns 0 if the call has no CLAIM.
int64_t MsUntilClaimable(Args args, const Db& db) {
  constexpr int64_t kIntervalMs = 100;
  // Each check steps over the deleted entries, so check less often when there are more of them.
  constexpr size_t kSkippedPerMs = 20;
  size_t skipped = 0;
  const ReadArgs read = ParseRead(args, /*grouped=*/true);
  if (!read.claim_idle_ms || !read.error.empty()) return 0;
  // An entry that is delivered from now on needs at least this long to become claimable.
  int64_t wait_ms = *read.claim_idle_ms;
  for (const std::string_view key : read.keys) {
    const Object* const object = db.FindNoTouch(key);
    if (object == nullptr || object->type() != keyspace::Type::kStream) continue;
    const Stream& stream = StreamOf(*object);
    const StreamGroup* const group = stream.FindGroup(read.group);
    if (group == nullptr || stream.size() == 0) continue;
    skipped += group->released().size();
    StreamLookup entries(stream);
    group->VisitByDelivery(stream.first_entry(), [&](const PendingEntry& entry) {
      if (entries.Find(entry.id) == nullptr) {
        ++skipped;
        return true;
      }
      wait_ms = std::min(wait_ms, *read.claim_idle_ms - IdleMs(db, entry));
      return false;
    });
  }
  return std::max(wait_ms, kIntervalMs + static_cast<int64_t>(skipped / kSkippedPerMs));
}

uint64_t LastId(const Object& stream) {
  const StreamId id = StreamOf(stream).last_id;
  return id.ms * 0x9e3779b97f4a7c15ULL + id.seq;
}

// Replaces each "$" in an XREAD call with the stream's current last id, so that every retry of the
// blocked call waits for entries after that same id.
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
                               .demand = DemandOfGroupRead,
                               .queue = QueueOfGroup,
                               .recheck_ms = MsUntilClaimable,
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
          "Returns the entries after a given id in each stream, optionally waiting for new ones."},
         {.blocking = &kReads, .is_short = AsksForFewEntries<false>}),
    Spec("xreadgroup", Read<true>, -7, kWrite | kBlocking | kMovableKeys | kCheap,
         {.key_specs = kXreadgroupKeys, .find_keys = FindStreamKeys<true>},
         {"GROUP group consumer [COUNT count] [BLOCK milliseconds] [CLAIM min-idle-time] [NOACK] "
          "STREAMS key... id...",
          "5.0.0", kReadCost,
          "Delivers entries to a consumer in a group, optionally waiting for new ones."},
         {.growth = GrowthOfGroupRead,
          .blocking = &kGroupReads,
          .no_op = {ReadsNothing},
          .is_short = AsksForFewEntries<true>,
          .events = {'t'},
          .effect = effects::AsNoted,
          .cost = MeteredCost,
          .excess = ExcessOfGroupRead}),
};

}  // namespace

Family StreamReadCommands() { return {Group::kStream, kStreamReadCommands}; }

}  // namespace kiwi::commands
