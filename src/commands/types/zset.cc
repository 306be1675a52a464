// Sorted sets: the commands that change one.
#include <cmath>
#include <optional>
#include <span>
#include <vector>

#include "base/numbers.h"
#include "commands/core/budget.h"
#include "commands/core/spec.h"
#include "commands/types/zset_args.h"

namespace kiwi::commands {

using keyspace::Object;
using keyspace::ScoredMember;
using keyspace::Type;
using keyspace::ZsetReader;
using keyspace::ZsetWriter;

namespace {

bool Refuses(const AddOptions& options, std::optional<double> old, double score) {
  if (!old) return options.only_existing;
  return options.only_new || (options.only_greater && score <= *old) ||
         (options.only_less && score >= *old);
}

}  // namespace

void AddMembers(Context& ctx, const AddOptions& options, std::span<const ScoredMember> items) {
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kZset, &object)) return;
  ZsetWriter set(ctx.db, ctx.args[1]);
  int64_t added = 0;
  int64_t changed = 0;
  for (const auto& [member, wanted] : items) {
    const ZsetWriter::Member present = set.Find(member);
    const std::optional<double> old = present.score;
    const double score = options.increment && old ? wanted + *old : wanted;
    const bool refused = Refuses(options, old, score);
    if (!refused && std::isnan(score)) {
      return ctx.reply.Error("ERR resulting score is not a number (NaN)");
    }
    if (!refused && (!old || score != *old)) {
      set.Set(present, score);
      old ? ++changed : ++added;
    }
    if (options.increment) return refused ? ctx.reply.Null() : ctx.reply.Double(score);
  }
  ctx.reply.Integer(options.count_changed ? added + changed : added);
}

bool AddsNothing(Context& ctx, const AddOptions& options, std::span<const ScoredMember> items) {
  const Object* const object = ctx.db.Find(ctx.args[1]);
  if (object == nullptr || object->type() != Type::kZset || options.increment) return false;
  const ZsetReader set(*object);
  for (const auto& [member, score] : items) {
    const std::optional<double> old = set.Score(member);
    if (!Refuses(options, old, score) && (!old || score != *old)) return false;
  }
  ctx.reply.Integer(0);
  return true;
}

namespace {

// Returns where scores begin.
size_t ParseAddOptions(Args args, AddOptions* options) {
  size_t at = 2;
  for (; at < args.size(); ++at) {
    if (EqualsIgnoreCase(args[at], "nx")) {
      options->only_new = true;
    } else if (EqualsIgnoreCase(args[at], "xx")) {
      options->only_existing = true;
    } else if (EqualsIgnoreCase(args[at], "gt")) {
      options->only_greater = true;
    } else if (EqualsIgnoreCase(args[at], "lt")) {
      options->only_less = true;
    } else if (EqualsIgnoreCase(args[at], "ch")) {
      options->count_changed = true;
    } else if (EqualsIgnoreCase(args[at], "incr")) {
      options->increment = true;
    } else {
      break;
    }
  }
  return at;
}

// False: the error is written.
bool ScoresArg(Context& ctx, Args pairs, std::vector<ScoredMember>* items) {
  items->resize(pairs.size() / 2);
  for (size_t i = 0; i < items->size(); ++i) {
    if (!ParseDouble(pairs[2 * i], &(*items)[i].score)) {
      ctx.reply.Error(kNotFloat);
      return false;
    }
    (*items)[i].member = pairs[2 * i + 1];
  }
  return true;
}

// False: the error is written.
bool ZaddArgs(Context& ctx, AddOptions* options, std::vector<ScoredMember>* items) {
  const Args pairs = ctx.args.subspan(ParseAddOptions(ctx.args, options));
  std::string_view error;
  if (pairs.empty() || pairs.size() % 2 != 0) {
    error = kSyntaxError;
  } else if (options->only_new && options->only_existing) {
    error = "ERR XX and NX options at the same time are not compatible";
  } else if ((options->only_greater && options->only_new) ||
             (options->only_less && options->only_new) ||
             (options->only_greater && options->only_less)) {
    error = "ERR GT, LT, and/or NX options at the same time are not compatible";
  } else if (options->increment && pairs.size() > 2) {
    error = "ERR INCR option supports a single increment-element pair";
  }
  if (error.empty()) return ScoresArg(ctx, pairs, items);
  ctx.reply.Error(error);
  return false;
}

void Zadd(Context& ctx) {
  AddOptions options;
  std::vector<ScoredMember> items;
  if (ZaddArgs(ctx, &options, &items)) AddMembers(ctx, options, items);
}

bool ZaddChangesNothing(Context& ctx) {
  AddOptions options;
  std::vector<ScoredMember> items;
  return !ZaddArgs(ctx, &options, &items) || AddsNothing(ctx, options, items);
}

// Without one, most calls add a member or change its score.
bool HasOption(Args args) {
  AddOptions options;
  return ParseAddOptions(args, &options) > 2;
}

void Zincrby(Context& ctx) {
  std::vector<ScoredMember> items;
  if (ScoresArg(ctx, ctx.args.subspan(2), &items)) AddMembers(ctx, {.increment = true}, items);
}

void Zrem(Context& ctx) {
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kZset, &object)) return;
  int64_t removed = 0;
  if (object != nullptr) {
    ZsetWriter set(ctx.db, ctx.args[1]);
    for (const std::string_view member : ctx.args.subspan(2)) {
      removed += set.Remove(member);
      if (set.size() == 0) break;
    }
  }
  ctx.reply.Integer(removed);
}

// Returns the members to remove. Replies if there are none.
template <RangeKind kKind>
RankRange RangeToRemove(Context& ctx) {
  RangeSpec spec;
  const Object* object = nullptr;
  if (!spec.Parse(ctx, kKind, ctx.args[2], ctx.args[3])) return {};
  if (!FindOfType(ctx, ctx.args[1], Type::kZset, &object)) return {};
  const RankRange range =
      object == nullptr ? RankRange() : spec.In(ZsetReader(*object), /*reverse=*/false);
  if (range.size() == 0) ctx.reply.Integer(0);
  return range;
}

template <RangeKind kKind>
bool RemovesNothing(Context& ctx) {
  return RangeToRemove<kKind>(ctx).size() == 0;
}

template <RangeKind kKind>
void RemoveRange(Context& ctx) {
  const RankRange range = RangeToRemove<kKind>(ctx);
  if (range.size() == 0) return;
  ZsetWriter(ctx.db, ctx.args[1]).RemoveRange(range.begin, range.end);
  ctx.reply.Integer(static_cast<int64_t>(range.size()));
}

constexpr CommandSpec kZsetCommands[] = {
    Spec("zadd", Zadd, -4, kWrite | kDenyOom | kFast, kUpdatesKey,
         {"key [NX | XX] [GT | LT] [CH] [INCR] (score member)...", "1.2.0",
          "O(log(N)) for each member", "Adds members to a sorted set, or changes their scores."},
         {.no_op = {ZaddChangesNothing, HasOption}, .events = {'z', "zadd", EventRule::kZadd}}),
    Spec("zincrby", Zincrby, 4, kWrite | kDenyOom | kFast, kReadsAndUpdatesKey,
         {"key amount member", "1.2.0", "O(log(N))", "Adds to the score of a member."},
         {.events = {'z', "zincr"}}),
    Spec("zrem", Zrem, -3, kWrite | kFast, kDeletesFromKey,
         {"key member...", "1.2.0", "O(M*log(N)) where M is the number of members to remove",
          "Removes members from a sorted set."},
         {.no_op = {WithoutKey<Zrem>}, .events = {'z', "zrem"}}),
    Spec("zremrangebyrank", RemoveRange<RangeKind::kRank>, 4, kWrite, kDeletesFromKey,
         {"key start stop", "2.0.0", "O(log(N)+M) where M is the number of members removed",
          "Removes the members of a range of ranks."},
         {.no_op = {RemovesNothing<RangeKind::kRank>},
          .events = {'z', "zremrangebyrank"},
          .cost = NoCost}),
    Spec("zremrangebyscore", RemoveRange<RangeKind::kScore>, 4, kWrite, kDeletesFromKey,
         {"key min max", "1.2.0", "O(log(N)+M) where M is the number of members removed",
          "Removes the members of a range of scores."},
         {.no_op = {RemovesNothing<RangeKind::kScore>},
          .events = {'z', "zremrangebyscore"},
          .cost = NoCost}),
    Spec("zremrangebylex", RemoveRange<RangeKind::kLex>, 4, kWrite, kDeletesFromKey,
         {"key min max", "2.8.9", "O(log(N)+M) where M is the number of members removed",
          "Removes the members between two strings, where all scores are equal."},
         {.no_op = {RemovesNothing<RangeKind::kLex>},
          .events = {'z', "zremrangebylex"},
          .cost = NoCost}),
};

}  // namespace

Family ZsetCommands() { return {Group::kSortedSet, kZsetCommands}; }

}  // namespace kiwi::commands
