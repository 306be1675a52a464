// Lists: the commands that change one.
#include <algorithm>
#include <limits>
#include <string>

#include "commands/core/budget.h"
#include "commands/core/growth.h"
#include "commands/core/spec.h"
#include "commands/types/effects.h"
#include "commands/types/list_args.h"
#include "commands/types/rank_range.h"

namespace kiwi::commands {

using keyspace::ListReader;
using keyspace::ListWriter;
using keyspace::Object;
using keyspace::StringScratch;
using keyspace::Type;

namespace {

bool SideArg(std::string_view text, bool* last) {
  *last = EqualsIgnoreCase(text, "right");
  return *last || EqualsIgnoreCase(text, "left");
}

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

// Charges the search of LREM for up to `limit` equal elements. Returns false if there is none.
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

void Lmove(Context& ctx) {
  MoveEnds ends;
  if (!MoveEndsArg(ctx, ctx.args[3], ctx.args[4], &ends)) return;
  MoveElement(ctx, ctx.args[1], ctx.args[2], ends);
}

void Rpoplpush(Context& ctx) {
  MoveElement(ctx, ctx.args[1], ctx.args[2], {.from_last = true, .to_last = false});
}

void Lmpop(Context& ctx) {
  PopRequest request;
  const std::string_view error = ParsePopRequest(ctx.args.subspan(1), "left", "right", &request);
  if (!error.empty()) return ctx.reply.Error(error);
  PopFromFirst(ctx, request);
}

}  // namespace

// --- for commands that wait, too ---

bool MoveEndsArg(Context& ctx, std::string_view from, std::string_view to, MoveEnds* ends) {
  if (SideArg(from, &ends->from_last) && SideArg(to, &ends->to_last)) return true;
  ctx.reply.Error(kSyntaxError);
  return false;
}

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
  {
    ListWriter list(ctx.db, to);
    list.Insert(ends.to_last ? list.size() : 0, element);
  }
  // Within one list it is there twice now. So the key stays, with its time to live.
  if (from == to && !ends.to_last) ++position;
  ListWriter(ctx.db, from).Erase(position, position + 1);
  ctx.reply.Bulk(element);
}

void PopElement(Context& ctx, std::string_view key, bool last) {
  ListWriter(ctx.db, key).Pop(last, [&](std::string_view element) { ctx.reply.Bulk(element); });
}

void PopFromFirst(Context& ctx, const PopRequest& request) {
  for (const std::string_view key : request.keys) {
    const Object* object = nullptr;
    if (!FindOfType(ctx, key, Type::kList, &object)) return;
    if (IsMissing(ctx, key, object)) continue;
    ctx.reply.Array(2);
    ctx.reply.Bulk(key);
    const size_t popped = std::min(request.count, ListReader(*object).size());
    NoteEffect(ctx, request.last ? "rpop" : "lpop", key, std::to_string(popped));
    return PopMany(ctx, key, *object, request.last, request.count);
  }
  ctx.reply.NullArray();
}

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

namespace {

constexpr std::string_view kPushCost = "O(1) for each element";
constexpr std::string_view kPopCost = "O(N) where N is the number of elements returned";

constexpr KeySpec kLmpopKeys[] = {
    {.flags = kKeyRW | kKeyAccess | kKeyDelete, .begin = 1, .last = -1, .numbered = true},
};

constexpr CommandSpec kListCommands[] = {
    Spec("lpush", Push<false, false>, -3, kWrite | kDenyOom | kFast, kInsertsIntoKey,
         {"key element...", "1.0.0", kPushCost, "Adds elements before the first one of a list."},
         {.events = {'l', "lpush"}}),
    Spec("rpush", Push<true, false>, -3, kWrite | kDenyOom | kFast, kInsertsIntoKey,
         {"key element...", "1.0.0", kPushCost, "Adds elements behind the last one of a list."},
         {.events = {'l', "rpush"}}),
    Spec("lpushx", Push<false, true>, -3, kWrite | kDenyOom | kFast, kInsertsIntoKey,
         {"key element...", "2.2.0", kPushCost,
          "Adds elements before the first one of a list that exists."},
         {.no_op = {WithoutKey<Push<false, true>>}, .events = {'l', "lpush"}}),
    Spec("rpushx", Push<true, true>, -3, kWrite | kDenyOom | kFast, kInsertsIntoKey,
         {"key element...", "2.2.0", kPushCost,
          "Adds elements behind the last one of a list that exists."},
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
          .events = {'l', "", EventRule::kPushes},
          .cost = MeteredCost}),
    Spec("rpoplpush", Rpoplpush, 3, kWrite | kDenyOom | kCheap,
         {.keys = {1, 2, 1}, .key_specs = kMoveKeys},
         {"source destination", "1.2.0", "O(1)",
          "Moves the last element of a list to the front of another, and returns it."},
         {.growth = GrowthOfMove,
          .no_op = {WithoutKey<Rpoplpush>},
          .events = {'l', "", EventRule::kPushes},
          .cost = MeteredCost}),
    Spec("lmpop", Lmpop, -4, kWrite | kMovableKeys,
         {.key_specs = kLmpopKeys, .find_keys = FindNumberedKeys},
         {"numkeys key... (LEFT | RIGHT) [COUNT count]", "7.0.0",
          "O(K+N) where K is the number of keys and N that of elements returned",
          "Removes elements from the first list that exists and returns them."},
         {.events = {'l', "", EventRule::kPopsSide}, .effect = effects::AsNoted, .cost = NoCost}),
};

}  // namespace

Family ListCommands() { return {Group::kList, kListCommands}; }

}  // namespace kiwi::commands
