// Lists: the commands that read one.
#include <algorithm>
#include <limits>
#include <string>
#include <utility>
#include <vector>

#include "base/numbers.h"
#include "base/thresholds.h"
#include "commands/core/budget.h"
#include "commands/core/short_calls.h"
#include "commands/core/spec.h"
#include "commands/types/list_args.h"
#include "commands/types/rank_range.h"

namespace kiwi::commands {
namespace {

using keyspace::ListReader;
using keyspace::Object;
using keyspace::StringScratch;
using keyspace::Type;
using protocol::ReplyWriter;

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
  ReplyFromList(ctx, list, bytes > kMaxBytesAtOnce, bytes,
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
  ReplyFromList(ctx, list, many || bytes > kMaxBytesAtOnce, bytes,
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
  uint64_t rank = 1;          // of the first match that counts
  bool many = false;          // COUNT was given: the reply is an array
  uint64_t count = 1;         // 0: all
  uint64_t compared_max = 0;  // 0: all
};

bool ParseSearch(Context& ctx, PositionSearch* search) {
  for (size_t at = 3; at < ctx.args.size(); at += 2) {
    const std::string_view option = ctx.args[at];
    const bool has_value = at + 1 < ctx.args.size();
    int64_t value = 0;
    if (EqualsIgnoreCase(option, "rank") && has_value) {
      if (!RangeArg(ctx, ctx.args[at + 1], -INT64_MAX, INT64_MAX, &value)) return false;
      if (value == 0) {
        ctx.reply.Error(
            "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or "
            "use negative to start from the end of the list");
        return false;
      }
      search->reverse = value < 0;
      search->rank = static_cast<uint64_t>(value < 0 ? -value : value);
    } else if (EqualsIgnoreCase(option, "count") && has_value) {
      if (!ParseInt64(ctx.args[at + 1], &value) || value < 0) {
        ctx.reply.Error("ERR COUNT can't be negative");
        return false;
      }
      search->many = true;
      search->count = static_cast<uint64_t>(value);
    } else if (EqualsIgnoreCase(option, "maxlen") && has_value) {
      if (!ParseInt64(ctx.args[at + 1], &value) || value < 0) {
        ctx.reply.Error("ERR MAXLEN can't be negative");
        return false;
      }
      search->compared_max = static_cast<uint64_t>(value);
    } else {
      ctx.reply.Error(kSyntaxError);
      return false;
    }
  }
  return true;
}

void ReplyPositions(const ListReader& list, const PositionSearch& search, Budget* budget,
                    ReplyWriter& reply) {
  const size_t size = list.size();
  const size_t compared =
      search.compared_max == 0 ? size : std::min<size_t>(search.compared_max, size);
  std::vector<size_t> found;
  uint64_t skipped = 1;
  list.FindEqual(search.reverse ? size - compared : 0, search.reverse ? size : compared,
                 search.reverse, search.text, [&](size_t position) {
                   if (skipped < search.rank) {
                     ++skipped;
                     return true;
                   }
                   found.push_back(position);
                   return search.count == 0 || found.size() < search.count;
                 });
  const bool stopped = search.count != 0 && found.size() == search.count;
  const size_t visited = !stopped ? compared : search.reverse ? size - found.back() : found.back();
  Spend(budget, CostOfSearch(visited, search.text));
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
  ReplyFromList(ctx, list, list.size() > kMaxStepsAtOnce, 0,
                [search = std::move(search), budget = ctx.budget](const ListReader& from,
                                                                  ReplyWriter& reply) {
                  ReplyPositions(from, search, budget, reply);
                });
}

constexpr CommandSpec kListReadCommands[] = {
    Spec("llen", Llen, 2, kReadOnly | kFast, kInspectsKey,
         {"key", "1.0.0", "O(1)", "Returns the length of a list."}),
    Spec("lindex", Lindex, 3, kReadOnly, kReadsKey,
         {"key index", "1.0.0", "O(1)", "Returns the element at a position."}, {.cost = NoCost}),
    Spec("lrange", Lrange, 4, kReadOnly | kCheap, kReadsKey,
         {"key start stop", "1.0.0", "O(N) where N is the number of elements returned",
          "Returns the elements of a range."},
         {.is_short = AsksForFewRanks}),
    Spec("lpos", Lpos, -3, kReadOnly, kReadsKey,
         {"key element [RANK rank] [COUNT count] [MAXLEN length]", "6.0.6",
          "O(N) where N is the number of elements compared",
          "Returns the positions of elements that are equal to a value."},
         {.cost = NoCost}),
};

}  // namespace

Family ListReadCommands() { return {Group::kList, kListReadCommands}; }

}  // namespace kiwi::commands
