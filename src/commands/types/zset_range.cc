// Ranges of sorted sets: their arguments, ZRANGE and its kin, ZCOUNT and ZLEXCOUNT.
#include <algorithm>
#include <cmath>
#include <memory>
#include <vector>

#include "base/numbers.h"
#include "base/thresholds.h"
#include "commands/core/budget.h"
#include "commands/core/deferred_reply.h"
#include "commands/core/growth.h"
#include "commands/core/short_calls.h"
#include "commands/core/spec.h"
#include "commands/types/zset_args.h"

namespace kiwi::commands {

using keyspace::Object;
using keyspace::ScoredMember;
using keyspace::ScoredRange;
using keyspace::Type;
using keyspace::ZsetReader;
using protocol::ReplyWriter;

// --- arguments ---

bool RangeSpec::ParseScore(std::string_view text, Bound* bound) {
  bound->exclusive = text.starts_with('(');
  if (bound->exclusive) text.remove_prefix(1);
  // Laxer than a score, as in Redis: nothing is 0, and what is too large is infinite.
  if (text.find_first_of("xX \t\n\v\f\r") != std::string_view::npos) return false;
  const std::string number(text);
  char* end = nullptr;
  bound->score = std::strtod(number.c_str(), &end);
  return *end == '\0' && !std::isnan(bound->score);
}

bool RangeSpec::ParseMember(std::string_view text, Bound* bound) {
  if (text == "-" || text == "+") {
    bound->infinity = text == "-" ? -1 : 1;
    return true;
  }
  if (!text.starts_with('(') && !text.starts_with('[')) return false;
  bound->exclusive = text[0] == '(';
  bound->member = text.substr(1);
  return true;
}

bool RangeSpec::Parse(Context& ctx, RangeKind kind, std::string_view low, std::string_view high) {
  kind_ = kind;
  switch (kind) {
    case RangeKind::kRank:
      return IntArg(ctx, low, &first_) && IntArg(ctx, high, &last_);
    case RangeKind::kScore:
      if (ParseScore(low, &low_) && ParseScore(high, &high_)) return true;
      ctx.reply.Error("ERR min or max is not a float");
      return false;
    case RangeKind::kLex:
      if (ParseMember(low, &low_) && ParseMember(high, &high_)) return true;
      ctx.reply.Error("ERR min or max not valid string range item");
      return false;
  }
  return false;
}

RankRange RangeSpec::In(const ZsetReader& set, bool reverse) const {
  RankRange range;
  if (kind_ == RangeKind::kRank) {
    range = RanksBetween(first_, last_, set.size());
    if (reverse && range.size() > 0) range = {set.size() - range.end, set.size() - range.begin};
    return range;
  }
  // Below the bound, or equal to it where that does not belong to what lies above it.
  const auto count_below = [&](const Bound& bound, bool and_equal) {
    if (kind_ == RangeKind::kScore) return set.CountBelow(bound.score, and_equal);
    if (bound.infinity != 0) return bound.infinity < 0 ? size_t{0} : set.size();
    // By ranks alone, so that sets with several scores, whose members have no order, give the same on
    // all nodes, however their trees are laid out.
    size_t begin = 0;
    size_t end = set.size();
    while (begin < end) {
      const size_t middle = begin + (end - begin) / 2;
      const std::string_view member = set.At(middle).member;
      if (and_equal ? member <= bound.member : member < bound.member) {
        begin = middle + 1;
      } else {
        end = middle;
      }
    }
    return begin;
  };
  range.begin = count_below(low_, low_.exclusive);
  range.end = std::max(range.begin, count_below(high_, !high_.exclusive));
  return range;
}

namespace {

struct RangeOptions {
  RangeKind kind = RangeKind::kRank;
  bool reverse = false;
  bool with_scores = false;
  bool limited = false;
  int64_t offset = 0;
  int64_t count = -1;
};

// Tells whether arguments choose the order and the kind of range (ZRANGE), or the command implies both.
enum class Choice : uint8_t { kArguments, kImplied };

bool ParseRangeOptions(Context& ctx, size_t at, Choice choice, bool may_have_scores,
                       RangeOptions* options) {
  // Each choice is made once.
  bool ordered = choice == Choice::kImplied;
  bool selected = choice == Choice::kImplied;
  for (; at < ctx.args.size(); ++at) {
    const std::string_view option = ctx.args[at];
    if (may_have_scores && EqualsIgnoreCase(option, "withscores")) {
      options->with_scores = true;
    } else if (EqualsIgnoreCase(option, "limit") && at + 2 < ctx.args.size()) {
      if (!IntArg(ctx, ctx.args[at + 1], &options->offset) ||
          !IntArg(ctx, ctx.args[at + 2], &options->count)) {
        return false;
      }
      options->limited = true;
      at += 2;
    } else if (!ordered && EqualsIgnoreCase(option, "rev")) {
      options->reverse = ordered = true;
    } else if (!selected && EqualsIgnoreCase(option, "byscore")) {
      selected = true;
      options->kind = RangeKind::kScore;
    } else if (!selected && EqualsIgnoreCase(option, "bylex")) {
      selected = true;
      options->kind = RangeKind::kLex;
    } else {
      ctx.reply.Error(kSyntaxError);
      return false;
    }
  }
  if (options->limited && options->count != -1 && options->kind == RangeKind::kRank) {
    ctx.reply.Error(
        "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX");
    return false;
  }
  if (options->kind == RangeKind::kRank) options->limited = false;
  if (options->with_scores && options->kind == RangeKind::kLex) {
    ctx.reply.Error("ERR syntax error, WITHSCORES not supported in combination with BYLEX");
    return false;
  }
  return true;
}

// Applies LIMIT, which counts from the end of a reversed range.
RankRange Limited(RankRange range, const RangeOptions& options) {
  if (!options.limited) return range;
  const auto size = static_cast<int64_t>(range.size());
  if (options.offset < 0 || options.offset >= size) return {};
  const int64_t left = size - options.offset;
  const auto count = static_cast<size_t>(options.count < 0 ? left : std::min(options.count, left));
  const auto offset = static_cast<size_t>(options.offset);
  if (options.reverse) return {range.end - offset - count, range.end - offset};
  return {range.begin + offset, range.begin + offset + count};
}

// Finds the range that the arguments from `at` on choose in the set under `key`. False: the reply is
// written. *object null: the key is missing.
bool FindRange(Context& ctx, std::string_view key, size_t at, const RangeOptions& options,
               const Object** object, RankRange* range) {
  const bool turned = options.reverse && options.kind != RangeKind::kRank;  // max comes first
  RangeSpec spec;
  if (!spec.Parse(ctx, options.kind, ctx.args[at + turned], ctx.args[at + !turned])) return false;
  if (!FindOfType(ctx, key, Type::kZset, object)) return false;
  if (*object != nullptr) *range = Limited(spec.In(ZsetReader(**object), options.reverse), options);
  return true;
}

void ReplyRange(Context& ctx, Choice choice, RangeOptions options) {
  if (!ParseRangeOptions(ctx, 4, choice, /*may_have_scores=*/true, &options)) return;
  const Object* object = nullptr;
  RankRange range;
  if (!FindRange(ctx, ctx.args[1], 2, options, &object, &range)) return;
  if (object == nullptr) return ctx.reply.Array(0);
  const ZsetReader set(*object);
  const size_t bytes = object->memory_bytes() / set.size() * range.size();
  if (set.tree() != nullptr && ctx.deferred != nullptr &&
      (range.size() > kMaxStepsAtOnce || bytes > kMaxBytesAtOnce)) {
    if (!ctx.deferred->Accepts()) return;
    const auto held = std::make_shared<ScoredRange>(set.tree()->Range(range.begin, range.end));
    return ctx.deferred->Add(ctx.reply, bytes, [held, options](ReplyWriter& reply) {
      ReplyMemberCount(reply, held->size(), options.with_scores);
      held->ForEach(options.reverse, [&](const ScoredMember& item) {
        ReplyMember(reply, item, options.with_scores);
      });
      return true;
    });
  }
  ReplyMemberCount(ctx.reply, range.size(), options.with_scores);
  set.ForEach(range.begin, range.end, options.reverse,
              [&](const ScoredMember& item) { ReplyMember(ctx.reply, item, options.with_scores); });
}

void Zrange(Context& ctx) { ReplyRange(ctx, Choice::kArguments, {}); }
void Zrevrange(Context& ctx) { ReplyRange(ctx, Choice::kImplied, {.reverse = true}); }

template <RangeKind kKind, bool kReverse>
void RangeBy(Context& ctx) {
  ReplyRange(ctx, Choice::kImplied, {.kind = kKind, .reverse = kReverse});
}

void Zrangestore(Context& ctx) {
  RangeOptions options;
  if (!ParseRangeOptions(ctx, 5, Choice::kArguments, /*may_have_scores=*/false, &options)) return;
  const Object* object = nullptr;
  RankRange range;
  if (!FindRange(ctx, ctx.args[2], 3, options, &object, &range)) return;
  std::vector<std::pair<std::string, double>> items;
  if (object != nullptr) {
    ZsetReader(*object).ForEach(
        range.begin, range.end, /*reverse=*/false,
        [&](const ScoredMember& item) { items.emplace_back(item.member, item.score); });
  }
  Spend(ctx.budget, CostOfMembers(items));
  StoreMembers(ctx, ctx.args[1], items);
}

template <RangeKind kKind>
void Count(Context& ctx) {
  RangeSpec spec;
  if (!spec.Parse(ctx, kKind, ctx.args[2], ctx.args[3])) return;
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kZset, &object)) return;
  const size_t count =
      object == nullptr ? 0 : spec.In(ZsetReader(*object), /*reverse=*/false).size();
  ctx.reply.Integer(static_cast<int64_t>(count));
}

uint64_t GrowthOfRangestore(Args args, const keyspace::Db* db) {
  if (db == nullptr) return kUnknownGrowth;
  const Object* const object = db->FindNoTouch(args[2]);
  return GrowthOfArgs(args.first(2)) + (object == nullptr ? 0 : 2 * object->memory_bytes());
}

constexpr KeySpec kRangestoreKeys[] = {
    {.flags = kKeyOW | kKeyUpdate, .begin = 1},
    {.flags = kKeyRO | kKeyAccess, .begin = 2},
};

constexpr std::string_view kRangeCost = "O(log(N)+M) where M is the number of members returned";

constexpr CommandSpec kZsetRangeCommands[] = {
    Spec("zrange", Zrange, -4, kReadOnly | kCheap, kReadsKey,
         {"key min max [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]", "1.2.0",
          kRangeCost, "Returns the members of a range of ranks, scores or strings."},
         {.is_short = AsksForFewRanks}),
    Spec("zrangestore", Zrangestore, -5, kWrite | kDenyOom,
         {.keys = {1, 2, 1}, .key_specs = kRangestoreKeys},
         {"destination source min max [BYSCORE | BYLEX] [REV] [LIMIT offset count]", "6.2.0",
          "O(log(N)+M) where M is the number of members stored",
          "Stores the members of a range in another sorted set."},
         {.growth = GrowthOfRangestore,
          .events = {'z', "zrangestore", EventRule::kStores},
          .cost = MeteredCost}),
    Spec("zrevrange", Zrevrange, -4, kReadOnly | kCheap, kReadsKey,
         {"key start stop [WITHSCORES]", "1.2.0", kRangeCost,
          "Returns the members of a range of ranks, the highest first."},
         {.is_short = AsksForFewRanks}),
    Spec("zrangebyscore", RangeBy<RangeKind::kScore, false>, -4, kReadOnly | kCheap, kReadsKey,
         {"key min max [WITHSCORES] [LIMIT offset count]", "1.0.5", kRangeCost,
          "Returns the members of a range of scores."},
         {.is_short = AsksForFewMembers}),
    Spec("zrevrangebyscore", RangeBy<RangeKind::kScore, true>, -4, kReadOnly | kCheap, kReadsKey,
         {"key max min [WITHSCORES] [LIMIT offset count]", "2.2.0", kRangeCost,
          "Returns the members of a range of scores, the highest first."},
         {.is_short = AsksForFewMembers}),
    Spec("zrangebylex", RangeBy<RangeKind::kLex, false>, -4, kReadOnly, kReadsKey,
         {"key min max [LIMIT offset count]", "2.8.9", kRangeCost,
          "Returns the members between two strings, where all scores are equal."},
         {.cost = NoCost}),
    Spec("zrevrangebylex", RangeBy<RangeKind::kLex, true>, -4, kReadOnly, kReadsKey,
         {"key max min [LIMIT offset count]", "2.8.9", kRangeCost,
          "Returns the members between two strings, the last first, where all scores are equal."},
         {.cost = NoCost}),
    Spec("zcount", Count<RangeKind::kScore>, 4, kReadOnly | kFast, kReadsKey,
         {"key min max", "2.0.0", "O(log(N))", "Returns how many members have scores of a range."}),
    Spec("zlexcount", Count<RangeKind::kLex>, 4, kReadOnly | kFast, kReadsKey,
         {"key min max", "2.8.9", "O(log(N))",
          "Returns how many members lie between two strings, where all scores are equal."}),
};

}  // namespace

Family ZsetRangeCommands() { return {Group::kSortedSet, kZsetRangeCommands}; }

}  // namespace kiwi::commands
