// The list commands.
#include <algorithm>
#include <cstddef>
#include <limits>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/thresholds.h"
#include "commands/core/args.h"
#include "commands/core/blocking.h"
#include "commands/core/budget.h"
#include "commands/core/deferred_reply.h"
#include "commands/core/spec.h"
#include "commands/core/working_memory.h"
#include "commands/types/collection.h"
#include "commands/types/effects.h"
#include "keyspace/types/list_value.h"

namespace kiwi::commands {
namespace {

using keyspace::Db;
using keyspace::ListReader;
using keyspace::ListWriter;
using keyspace::Object;
using keyspace::StringScratch;
using keyspace::Type;
using resp::ReplyWriter;

// The ends that a move pops from and pushes to: true for RIGHT, false for LEFT.
struct MoveEnds {
  bool from_last = false;
  bool to_last = false;
};

// Calls write(list, reply). `much` is the result of IsLongRead. A long call is deferred, and gets a
// copy of the list that shares the original's chunks.
template <typename Write>
void ReplyFromList(Context& ctx, const keyspace::ListReader& list, bool much, size_t bytes,
                   Write write) {
  if (!much || list.chunks() == nullptr) return write(list, ctx.reply);
  if (!ctx.deferred->Accepts()) return;
  const auto held = std::make_shared<const keyspace::ListChunks>(*list.chunks());
  ctx.deferred->Add(ctx.reply, bytes, [held, write = std::move(write)](resp::ReplyWriter& reply) {
    write(keyspace::ListReader(*held), reply);
    return true;
  });
}

constexpr KeySpec kMoveKeys[] = {
    {.flags = kKeyRW | kKeyAccess | kKeyDelete, .begin = 1},
    {.flags = kKeyRW | kKeyInsert, .begin = 2},
};

// Returns the cost of comparing `elements` elements with `text`.
Cost CostOfSearch(size_t elements, std::string_view text) {
  return {.work = static_cast<int64_t>(elements * (2 + text.size() / 256))};
}

// --- writes ---

constexpr PopEnds kListEnds = {{"left", false}, {"right", true}};

std::string_view PopName(bool last) { return last ? "rpop" : "lpop"; }

template <bool kLast, bool kMustExist>
void Push(Context& ctx) {
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kList, &object)) return;
  if (kMustExist && object == nullptr) return ctx.reply.Integer(0);
  ListWriter list(ctx.db, ctx.args[1]);
  for (const std::string_view element : ctx.args.subspan(2)) {
    list.Insert(kLast ? list.size() : 0, element);
  }
  ctx.reply.Integer(static_cast<int64_t>(list.size()));
}

// Pops an element from one end of the list at `key`, and replies with it. The key must exist.
void PopElement(Context& ctx, std::string_view key, bool last) {
  ListWriter(ctx.db, key).Pop(last, [&](std::string_view element) { ctx.reply.Bulk(element); });
}

// Replies with up to `count` elements from one end and removes them.
void PopMany(Context& ctx, std::string_view key, const Object& object, bool last, size_t count) {
  const ListReader list(object);
  const size_t popped = std::min(count, list.size());
  const size_t begin = last ? list.size() - popped : 0;
  ctx.reply.Array(popped);
  list.ForEach(begin, begin + popped, last,
               [&](std::string_view element) { ctx.reply.Bulk(element); });
  ListWriter(ctx.db, key).Erase(begin, begin + popped);
}

template <bool kLast>
void Pop(Context& ctx) {
  if (ctx.args.size() > 3) return ReplyArityError(ctx, kLast ? "rpop" : "lpop");
  const bool many = ctx.args.size() == 3;
  int64_t count = 1;
  if (many && !CountArg(ctx, ctx.args[2], &count)) return;
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kList, &object)) return;
  if (object == nullptr) return many ? ctx.reply.NullArray() : ctx.reply.Null();
  if (!many) return PopElement(ctx, ctx.args[1], kLast);
  PopMany(ctx, ctx.args[1], *object, kLast, static_cast<size_t>(count));
}

void Lset(Context& ctx) {
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kList, &object)) return;
  if (object == nullptr) return ctx.reply.Error(kNoSuchKey);
  int64_t index = 0;
  if (!IntArg(ctx, ctx.args[2], &index)) return;
  ListWriter list(ctx.db, ctx.args[1]);
  const auto size = static_cast<int64_t>(list.size());
  if (index < 0) index += size;
  if (index < 0 || index >= size) return ctx.reply.Error("ERR index out of range");
  list.Replace(static_cast<size_t>(index), ctx.args[3]);
  ctx.reply.Ok();
}

void Linsert(Context& ctx) {
  const bool after = EqualsIgnoreCase(ctx.args[2], "after");
  if (!after && !EqualsIgnoreCase(ctx.args[2], "before")) return ctx.reply.Error(kSyntaxError);
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kList, &object)) return;
  if (object == nullptr) return ctx.reply.Integer(0);
  const ListReader reader(*object);
  const size_t size = reader.size();
  size_t pivot = size;
  reader.FindEqual(0, size, /*reverse=*/false, ctx.args[3], [&](size_t position) {
    pivot = position;
    return false;
  });
  Spend(ctx.budget, CostOfSearch(pivot, ctx.args[3]));
  if (pivot == size) return ctx.reply.Integer(-1);
  ListWriter(ctx.db, ctx.args[1]).Insert(pivot + after, ctx.args[4]);
  ctx.reply.Integer(static_cast<int64_t>(size) + 1);
}

void Ltrim(Context& ctx) {
  int64_t first = 0;
  int64_t last = 0;
  if (!IntArg(ctx, ctx.args[2], &first) || !IntArg(ctx, ctx.args[3], &last)) return;
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kList, &object)) return;
  if (object != nullptr) {
    ListWriter list(ctx.db, ctx.args[1]);
    const size_t size = list.size();
    const RankRange kept = RanksBetween(first, last, size);
    if (kept.size() == size) list.TouchUnwatched();
    list.Erase(kept.end, size);
    list.Erase(0, kept.begin);
  }
  ctx.reply.Ok();
}

// Charges the budget for the search that LREM needs to find up to `limit` matching elements.
// Returns false if no element matches.
bool SpendOnRemoval(Context& ctx, const ListReader& list, size_t limit, bool from_end) {
  size_t found = 0;
  size_t compared = list.size();
  list.FindEqual(0, list.size(), from_end, ctx.args[3], [&](size_t position) {
    if (++found == limit) compared = from_end ? list.size() - position : position + 1;
    return found < limit;
  });
  Spend(ctx.budget, CostOfSearch(compared, ctx.args[3]));
  return found > 0;
}

void Lrem(Context& ctx) {
  int64_t count = 0;
  if (!RangeArg(ctx, ctx.args[2], -INT64_MAX, INT64_MAX, &count)) return;
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kList, &object)) return;
  if (object == nullptr) return ctx.reply.Integer(0);
  const size_t limit = count == 0 ? std::numeric_limits<size_t>::max()
                                  : static_cast<size_t>(count < 0 ? -count : count);
  if (ctx.budget != nullptr && !SpendOnRemoval(ctx, ListReader(*object), limit, count < 0))
    return ctx.reply.Integer(0);
  const size_t erased = ListWriter(ctx.db, ctx.args[1]).EraseEqual(ctx.args[3], limit, count < 0);
  ctx.reply.Integer(static_cast<int64_t>(erased));
}

// Parses the two LEFT/RIGHT arguments of LMOVE and BLMOVE.
MoveEnds ParseMoveEnds(ArgParser& parser) {
  return {.from_last = parser.Choose(kListEnds), .to_last = parser.Choose(kListEnds)};
}

// Moves an element between two lists or within one, and replies with it. Replies with null if the
// source is missing.
void MoveElement(Context& ctx, std::string_view from, std::string_view to, MoveEnds ends) {
  const Object* source = nullptr;
  if (!FindOfType(ctx, from, Type::kList, &source)) return;
  if (source == nullptr) return ctx.reply.Null();
  const Object* target = nullptr;
  if (!FindOfType(ctx, to, Type::kList, &target)) return;
  StringScratch scratch;
  const ListReader reader(*source);
  size_t position = ends.from_last ? reader.size() - 1 : 0;
  const std::string element(reader.At(position, scratch));
  Spend(ctx.budget, {.work = 2 * CopyWork(element.size())});
  ReportEvents(ctx, {'l', ends.to_last ? "rpush" : "lpush"});
  {
    ListWriter list(ctx.db, to);
    list.Insert(ends.to_last ? list.size() : 0, element);
  }
  // If source and destination are the same list, a push to the head has shifted the element by one
  // position. We push before removing so that such a list never becomes empty, which would drop its
  // TTL.
  if (from == to && !ends.to_last) ++position;
  ReportEvents(ctx, {'l', PopName(ends.from_last)});
  ListWriter(ctx.db, from).Erase(position, position + 1);
  ctx.reply.Bulk(element);
}

// Pops elements from the first key that exists, and replies with the key's name and the elements.
void PopFromFirst(Context& ctx, const PopRequest& request) {
  for (const std::string_view key : request.keys) {
    const Object* object = nullptr;
    if (!FindOfType(ctx, key, Type::kList, &object)) return;
    if (IsMissing(ctx, key, object)) continue;
    ctx.reply.Array(2);
    ctx.reply.Bulk(key);
    const size_t popped = std::min(request.count, ListReader(*object).size());
    ReportEvents(ctx, {'l', PopName(request.last)});
    NoteEffect(ctx, PopName(request.last), key, std::to_string(popped));
    return PopMany(ctx, key, *object, request.last, request.count);
  }
  ctx.reply.NullArray();
}

// CommandSpec::growth for commands that move an element from either end of the list at args[1].
uint64_t GrowthOfMove(Args args, const keyspace::Db* db) {
  if (db == nullptr) return kUnknownGrowth;
  const Object* const object = db->FindNoTouch(args[1]);
  if (object == nullptr || object->type() != Type::kList) return 0;
  const ListReader list(*object);
  StringScratch scratch;
  const size_t first = list.At(0, scratch).size();
  const size_t last = list.At(list.size() - 1, scratch).size();
  return GrowthOfArgs(args) + Allocated(std::max(first, last));
}

void Lmove(Context& ctx) {
  ArgParser parser(ctx.args, 3);
  const MoveEnds ends = ParseMoveEnds(parser);
  if (parser.Check(ctx)) MoveElement(ctx, ctx.args[1], ctx.args[2], ends);
}

void Rpoplpush(Context& ctx) {
  MoveElement(ctx, ctx.args[1], ctx.args[2], {.from_last = true, .to_last = false});
}

void Lmpop(Context& ctx) {
  ArgParser parser(ctx.args, 1);
  const PopRequest request = ParsePopRequest(parser, kListEnds);
  if (parser.Check(ctx)) PopFromFirst(ctx, request);
}

constexpr std::string_view kPushCost = "O(1) for each element";
constexpr std::string_view kPopCost = "O(N) where N is the number of elements returned";

constexpr KeySpec kLmpopKeys[] = {
    {.flags = kKeyRW | kKeyAccess | kKeyDelete, .begin = 1, .last = -1, .numbered = true},
};

// --- reads ---

void Llen(Context& ctx) {
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kList, &object)) return;
  ctx.reply.Integer(object == nullptr ? 0 : static_cast<int64_t>(ListReader(*object).size()));
}

void Lindex(Context& ctx) {
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kList, &object)) return;
  if (object == nullptr) return ctx.reply.Null();
  int64_t index = 0;
  if (!IntArg(ctx, ctx.args[2], &index)) return;
  const ListReader list(*object);
  const auto size = static_cast<int64_t>(list.size());
  if (index < 0) index += size;
  if (index < 0 || index >= size) return ctx.reply.Null();
  const auto position = static_cast<size_t>(index);
  const size_t bytes = list.BytesOf(position, position + 1);
  ReplyFromList(ctx, list, IsLongRead(ctx, 1, bytes), bytes,
                [position](const ListReader& from, ReplyWriter& reply) {
                  StringScratch scratch;
                  reply.Bulk(from.At(position, scratch));
                });
}

void Lrange(Context& ctx) {
  int64_t first = 0;
  int64_t last = 0;
  if (!IntArg(ctx, ctx.args[2], &first) || !IntArg(ctx, ctx.args[3], &last)) return;
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kList, &object)) return;
  if (object == nullptr) return ctx.reply.Array(0);
  const ListReader list(*object);
  const RankRange range = RanksBetween(first, last, list.size());
  const bool many = range.size() > kMaxStepsAtOnce;
  const size_t bytes = many ? object->memory_bytes() / list.size() * range.size()
                            : list.BytesOf(range.begin, range.end);
  ReplyFromList(ctx, list, IsLongRead(ctx, range.size(), bytes), bytes,
                [range](const ListReader& from, ReplyWriter& reply) {
                  reply.Array(range.size());
                  from.ForEach(range.begin, range.end, /*reverse=*/false,
                               [&](std::string_view element) { reply.Bulk(element); });
                });
}

// --- LPOS ---

struct PositionSearch {
  std::string text;
  bool reverse = false;
  uint64_t rank = 1;          // The match to start from, counted from 1.
  bool many = false;          // COUNT was given, so the reply is an array.
  uint64_t count = 1;         // 0 for all.
  uint64_t compared_max = 0;  // 0 for all.
};

bool ParseSearch(Context& ctx, PositionSearch* search) {
  ArgParser parser(ctx.args, 3);
  while (parser.More()) {
    if (parser.Eat("rank", 1)) {
      const int64_t rank = parser.IntBetween(-INT64_MAX, INT64_MAX);
      parser.Require(
          rank != 0,
          "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or "
          "use negative to start from the end of the list");
      search->reverse = rank < 0;
      search->rank = static_cast<uint64_t>(rank < 0 ? -rank : rank);
    } else if (parser.Eat("count", 1)) {
      search->many = true;
      search->count = static_cast<uint64_t>(parser.IntAtLeast(0, "ERR COUNT can't be negative"));
    } else if (parser.Eat("maxlen", 1)) {
      search->compared_max =
          static_cast<uint64_t>(parser.IntAtLeast(0, "ERR MAXLEN can't be negative"));
    } else {
      parser.Reject();
    }
  }
  return parser.Check(ctx);
}

void ReplyPositions(const ListReader& list, const PositionSearch& search, Budget* budget,
                    bool logged, ReplyWriter& reply) {
  const size_t size = list.size();
  const size_t compared =
      search.compared_max == 0 ? size : std::min<size_t>(search.compared_max, size);
  WorkingMemory memory(logged);
  std::vector<size_t> found;
  uint64_t skipped = 1;
  list.FindEqual(search.reverse ? size - compared : 0, search.reverse ? size : compared,
                 search.reverse, search.text, [&](size_t position) {
                   if (skipped < search.rank) {
                     ++skipped;
                     return true;
                   }
                   if (!memory.Add(2 * sizeof(position))) return false;
                   found.push_back(position);
                   return search.count == 0 || found.size() < search.count;
                 });
  const bool stopped = search.count != 0 && found.size() == search.count;
  const size_t visited = !stopped ? compared : search.reverse ? size - found.back() : found.back();
  Spend(budget, CostOfSearch(visited, search.text));
  if (!memory.Check(reply)) return;
  if (search.many) {
    reply.Array(found.size());
  } else if (found.empty()) {
    reply.Null();
  }
  for (const size_t position : found) reply.Integer(static_cast<int64_t>(position));
}

void Lpos(Context& ctx) {
  PositionSearch search;
  if (!ParseSearch(ctx, &search)) return;
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kList, &object)) return;
  if (object == nullptr) return search.many ? ctx.reply.Array(0) : ctx.reply.Null();
  search.text = ctx.args[2];
  const ListReader list(*object);
  ReplyFromList(ctx, list, IsLongRead(ctx, list.size()), 0,
                [search = std::move(search), budget = ctx.budget, logged = ctx.session == nullptr](
                    const ListReader& from, ReplyWriter& reply) {
                  ReplyPositions(from, search, budget, logged, reply);
                });
}

// --- blocking pops (core/blocking.h) ---

template <bool kLast>
void Bpop(Context& ctx) {
  if (!TimeoutArg(ctx, ctx.args.back())) return;
  for (const std::string_view key : ctx.args.subspan(1, ctx.args.size() - 2)) {
    const Object* object = nullptr;
    if (!FindOfType(ctx, key, Type::kList, &object)) return;
    if (IsMissing(ctx, key, object)) continue;
    ctx.reply.Array(2);
    ctx.reply.Bulk(key);
    NoteEffect(ctx, PopName(kLast), key);
    return PopElement(ctx, key, kLast);
  }
  ctx.reply.NullArray();
}

void Blmove(Context& ctx) {
  ArgParser parser(ctx.args, 3);
  const MoveEnds ends = ParseMoveEnds(parser);
  NextTimeoutMs(parser);
  if (!parser.Check(ctx)) return;
  NoteEffect(ctx, "lmove", ctx.args[1], ctx.args[2], ctx.args[3], ctx.args[4]);
  MoveElement(ctx, ctx.args[1], ctx.args[2], ends);
}

void Brpoplpush(Context& ctx) {
  if (!TimeoutArg(ctx, ctx.args[3])) return;
  NoteEffect(ctx, "rpoplpush", ctx.args[1], ctx.args[2]);
  Rpoplpush(ctx);
}

void Blmpop(Context& ctx) {
  ArgParser parser(ctx.args, 2);
  const PopRequest request = ParsePopRequest(parser, kListEnds);
  if (parser.Check(ctx) && TimeoutArg(ctx, ctx.args[1])) PopFromFirst(ctx, request);
}

size_t DemandOfMove(Args args) {
  ArgParser parser(args, 3);
  if (parser.rest().size() > 1) ParseMoveEnds(parser);
  NextTimeoutMs(parser);
  return parser.ok() ? 1 : 0;
}

// Returns true if a blocked move can run: either the source list exists, or the arguments are
// malformed. The destination is not checked.
bool ReadyToMove(Args args, const Db& db) {
  return DemandOfMove(args) == 0 || db.FindNoTouch(args[1]) != nullptr;
}

bool BlmpopReady(Args args, const Db& db) { return ReadyOfRequest(args, db, kListEnds); }
size_t BlmpopDemand(Args args) { return DemandOfRequest(args, kListEnds); }

size_t Elements(const Object& list, std::string_view /*queue*/) {
  return keyspace::ListReader(list).size();
}

constexpr Blocking kPops{
    .type = Type::kList, .servable = Elements, .ready = ReadyOfKeys, .timeout_ms = TimeoutOfKeys};
constexpr Blocking kMoves{.type = Type::kList,
                          .servable = Elements,
                          .ready = ReadyToMove,
                          .timeout_ms = TimeoutOfKeys,
                          .demand = DemandOfMove,
                          .first_key_only = true};
constexpr Blocking kPopsMany{.type = Type::kList,
                             .servable = Elements,
                             .ready = BlmpopReady,
                             .timeout_ms = TimeoutOfRequest,
                             .demand = BlmpopDemand};

constexpr uint16_t kPopFlags = kKeyRW | kKeyAccess | kKeyDelete;
constexpr KeySpec kBlmpopKeys[] = {
    {.flags = kPopFlags, .begin = 2, .last = -1, .numbered = true},
};

constexpr CommandSpec kListCommands[] = {
    Spec("lpush", Push<false, false>, -3, kWrite | kDenyOom | kFast, kInsertsIntoKey,
         {"key element...", "1.0.0", kPushCost, "Adds elements at the head of a list."},
         {.events = {'l', "lpush"}}),
    Spec("rpush", Push<true, false>, -3, kWrite | kDenyOom | kFast, kInsertsIntoKey,
         {"key element...", "1.0.0", kPushCost, "Adds elements at the tail of a list."},
         {.events = {'l', "rpush"}}),
    Spec("lpushx", Push<false, true>, -3, kWrite | kDenyOom | kFast, kInsertsIntoKey,
         {"key element...", "2.2.0", kPushCost,
          "Adds elements at the head of a list, if the list exists."},
         {.no_op = {WithoutKey<Push<false, true>>}, .events = {'l', "lpush"}}),
    Spec("rpushx", Push<true, true>, -3, kWrite | kDenyOom | kFast, kInsertsIntoKey,
         {"key element...", "2.2.0", kPushCost,
          "Adds elements at the tail of a list, if the list exists."},
         {.no_op = {WithoutKey<Push<true, true>>}, .events = {'l', "rpush"}}),
    Spec("lpop", Pop<false>, -2, kWrite | kFast, kTakesFromKey,
         {"key [count]", "1.0.0", kPopCost,
          "Removes the first elements of a list and returns them."},
         {.no_op = {WithoutKey<Pop<false>>}, .fast_args_max = 2, .events = {'l', "lpop"}}),
    Spec(
        "rpop", Pop<true>, -2, kWrite | kFast, kTakesFromKey,
        {"key [count]", "1.0.0", kPopCost, "Removes the last elements of a list and returns them."},
        {.no_op = {WithoutKey<Pop<true>>}, .fast_args_max = 2, .events = {'l', "rpop"}}),
    Spec("lset", Lset, 4, kWrite | kDenyOom, kUpdatesKey,
         {"key index element", "1.0.0", "O(1)", "Replaces the element at a position."},
         {.events = {'l', "lset"}, .cost = NoCost}),
    Spec("linsert", Linsert, 5, kWrite | kDenyOom, kInsertsIntoKey,
         {"key (BEFORE | AFTER) pivot element", "2.2.0",
          "O(N) where N is the number of elements before the pivot",
          "Adds an element before or after another one."},
         {.events = {'l', "linsert"}, .cost = MeteredCost}),
    Spec("ltrim", Ltrim, 4, kWrite | kCheap, kDeletesFromKey,
         {"key start stop", "1.0.0", "O(1): what is removed is freed in the background",
          "Removes all elements outside of a range."},
         {.no_op = {WithoutKey<Ltrim>}, .events = {'l', "ltrim"}}),
    Spec("lrem", Lrem, 4, kWrite, kDeletesFromKey,
         {"key count element", "1.0.0", "O(N) where N is the length of the list",
          "Removes elements that are equal to a value."},
         {.no_op = {WithoutKey<Lrem>}, .events = {'l', "lrem"}, .cost = MeteredCost}),
    Spec("lmove", Lmove, 5, kWrite | kDenyOom | kCheap, {.keys = {1, 2, 1}, .key_specs = kMoveKeys},
         {"source destination (LEFT | RIGHT) (LEFT | RIGHT)", "6.2.0", "O(1)",
          "Moves an element from one end of a list to an end of another, and returns it."},
         {.growth = GrowthOfMove,
          .no_op = {WithoutKey<Lmove>},
          .events = {'l'},
          .cost = MeteredCost}),
    Spec("rpoplpush", Rpoplpush, 3, kWrite | kDenyOom | kCheap,
         {.keys = {1, 2, 1}, .key_specs = kMoveKeys},
         {"source destination", "1.2.0", "O(1)",
          "Moves the last element of a list to the front of another, and returns it."},
         {.growth = GrowthOfMove,
          .no_op = {WithoutKey<Rpoplpush>},
          .events = {'l'},
          .cost = MeteredCost}),
    Spec("lmpop", Lmpop, -4, kWrite | kMovableKeys,
         {.key_specs = kLmpopKeys, .find_keys = FindNumberedKeys},
         {"numkeys key... (LEFT | RIGHT) [COUNT count]", "7.0.0",
          "O(K+N) where K is the number of keys and N that of elements returned",
          "Removes elements from the first list that exists and returns them."},
         {.events = {'l'}, .effect = effects::AsNoted, .cost = NoCost}),
    Spec("llen", Llen, 2, kReadOnly | kFast, kInspectsKey,
         {"key", "1.0.0", "O(1)", "Returns the number of elements in a list."}),
    Spec("lindex", Lindex, 3, kReadOnly, kReadsKey,
         {"key index", "1.0.0", "O(1)", "Returns the element at a position."}, {.cost = NoCost}),
    Spec("lrange", Lrange, 4, kReadOnly | kCheap, kReadsKey,
         {"key start stop", "1.0.0", "O(N) where N is the number of elements returned",
          "Returns the elements of a range."},
         {.is_short = NamesFewRanks}),
    Spec("lpos", Lpos, -3, kReadOnly, kReadsKey,
         {"key element [RANK rank] [COUNT count] [MAXLEN length]", "6.0.6",
          "O(N) where N is the number of elements compared",
          "Returns the positions of elements that are equal to a value."},
         {.cost = NoCost}),
    Spec("blpop", Bpop<false>, -3, kWrite | kBlocking | kCheap,
         {.keys = {1, -2, 1}, .key_flags = kPopFlags},
         {"key... timeout", "2.0.0", "O(K) where K is the number of keys",
          "Pops the first element of a list, waiting for one if necessary."},
         {.blocking = &kPops, .events = {'l', "lpop"}, .effect = effects::AsNoted}),
    Spec("brpop", Bpop<true>, -3, kWrite | kBlocking | kCheap,
         {.keys = {1, -2, 1}, .key_flags = kPopFlags},
         {"key... timeout", "2.0.0", "O(K) where K is the number of keys",
          "Pops the last element of a list, waiting for one if necessary."},
         {.blocking = &kPops, .events = {'l', "rpop"}, .effect = effects::AsNoted}),
    Spec("blmove", Blmove, 6, kWrite | kDenyOom | kBlocking | kCheap,
         {.keys = {1, 2, 1}, .key_specs = kMoveKeys},
         {"source destination (LEFT | RIGHT) (LEFT | RIGHT) timeout", "6.2.0", "O(1)",
          "Moves an element between two lists and returns it, waiting for one if necessary."},
         {.growth = GrowthOfMove,
          .blocking = &kMoves,
          .events = {'l'},
          .effect = effects::AsNoted,
          .cost = MeteredCost}),
    Spec("brpoplpush", Brpoplpush, 4, kWrite | kDenyOom | kBlocking | kCheap,
         {.keys = {1, 2, 1}, .key_specs = kMoveKeys},
         {"source destination timeout", "2.2.0", "O(1)",
          "Moves the last element of a list to the front of another, waiting if necessary."},
         {.growth = GrowthOfMove,
          .blocking = &kMoves,
          .events = {'l'},
          .effect = effects::AsNoted,
          .cost = MeteredCost}),
    Spec("blmpop", Blmpop, -5, kWrite | kBlocking | kMovableKeys,
         {.key_specs = kBlmpopKeys, .find_keys = FindNumberedKeysAfterFirst},
         {"timeout numkeys key... (LEFT | RIGHT) [COUNT count]", "7.0.0",
          "O(K+N) where K is the number of keys and N that of elements returned",
          "Pops elements from the first non-empty list, waiting for one if necessary."},
         {.blocking = &kPopsMany, .events = {'l'}, .effect = effects::AsNoted, .cost = NoCost}),
};

}  // namespace

Family ListCommands() { return {Group::kList, kListCommands}; }

}  // namespace kiwi::commands
