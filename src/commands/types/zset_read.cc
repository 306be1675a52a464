// Sorted sets: members, ranks, random picks and scans. Ranges are in zset_range.cc.
#include <algorithm>
#include <limits>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/numbers.h"
#include "base/random.h"
#include "base/thresholds.h"
#include "commands/core/budget.h"
#include "commands/core/deferred_reply.h"
#include "commands/core/scan_options.h"
#include "commands/core/spec.h"
#include "commands/types/random_fields.h"
#include "commands/types/zset_args.h"
#include "keyspace/types/element_cursor.h"

namespace kiwi::commands {
namespace {

using keyspace::Object;
using keyspace::ScoredMember;
using keyspace::Type;
using keyspace::ZsetReader;
using protocol::ReplyWriter;

bool FindZset(Context& ctx, const Object** object) {
  return FindOfType(ctx, ctx.args[1], Type::kZset, object);
}

void Zcard(Context& ctx) {
  const Object* object = nullptr;
  if (!FindZset(ctx, &object)) return;
  ctx.reply.Integer(object == nullptr ? 0 : static_cast<int64_t>(ZsetReader(*object).size()));
}

void ReplyScore(Context& ctx, const Object* object, std::string_view member) {
  const auto score = object == nullptr ? std::nullopt : ZsetReader(*object).Score(member);
  score ? ctx.reply.Double(*score) : ctx.reply.Null();
}

void Zscore(Context& ctx) {
  const Object* object = nullptr;
  if (FindZset(ctx, &object)) ReplyScore(ctx, object, ctx.args[2]);
}

void Zmscore(Context& ctx) {
  const Object* object = nullptr;
  if (!FindZset(ctx, &object)) return;
  ctx.reply.Array(ctx.args.size() - 2);
  for (const std::string_view member : ctx.args.subspan(2)) ReplyScore(ctx, object, member);
}

template <bool kReverse>
void Zrank(Context& ctx) {
  const bool with_score = ctx.args.size() == 4 && EqualsIgnoreCase(ctx.args[3], "withscore");
  if (ctx.args.size() > 4) return ReplyArityError(ctx, kReverse ? "zrevrank" : "zrank");
  if (ctx.args.size() == 4 && !with_score) return ctx.reply.Error(kSyntaxError);
  const Object* object = nullptr;
  if (!FindZset(ctx, &object)) return;
  std::optional<ZsetReader> set;
  if (object != nullptr) set.emplace(*object);
  const auto rank = set ? set->Rank(ctx.args[2]) : std::nullopt;
  if (!rank) return with_score ? ctx.reply.NullArray() : ctx.reply.Null();
  if (with_score) ctx.reply.Array(2);
  ctx.reply.Integer(static_cast<int64_t>(kReverse ? set->size() - 1 - *rank : *rank));
  if (with_score) ctx.reply.Double(set->At(*rank).score);
}

// Picks `count` of the members: different ones, or as many as there are; below 0: so many independent
// ones.
template <typename At>  // at(i): the member at a position below size
void PickMembers(ReplyWriter& reply, uint64_t seed, size_t size, At at, int64_t count,
                 bool with_scores) {
  Random random(seed);
  const auto pick = [&](size_t i) { ReplyMember(reply, at(i), with_scores); };
  if (count < 0) {
    ReplyBound bound(reply);
    const auto picks = static_cast<uint64_t>(-count);
    if (!bound.Admits(picks)) return;
    ReplyMemberCount(reply, static_cast<size_t>(picks), with_scores);
    for (uint64_t i = 0; i < picks; ++i) {
      pick(random.Below(size));
      if (bound.Exceeded()) return;
    }
    return;
  }
  const auto wanted = static_cast<size_t>(std::min<uint64_t>(static_cast<uint64_t>(count), size));
  ReplyMemberCount(reply, wanted, with_scores);
  if (wanted < size) return PickPositions(random, size, wanted, pick);
  for (size_t i = 0; i < size; ++i) pick(i);
}

void Zrandmember(Context& ctx) {
  constexpr int64_t kMax = std::numeric_limits<int64_t>::max();
  const bool many = ctx.args.size() > 2;
  int64_t count = 0;
  if (many && !RangeArg(ctx, ctx.args[2], -kMax, kMax, &count)) return;
  const bool with_scores = ctx.args.size() == 4;
  if (ctx.args.size() > 4 || (with_scores && !EqualsIgnoreCase(ctx.args[3], "withscores"))) {
    return ctx.reply.Error(kSyntaxError);
  }
  if (with_scores && (count < -kMax / 2 || count > kMax / 2)) {
    return ctx.reply.Error("ERR value is out of range");
  }
  const Object* object = nullptr;
  if (!FindZset(ctx, &object)) return;
  if (!many) {
    if (object == nullptr) return ctx.reply.Null();
    const ZsetReader set(*object);
    return ctx.reply.Bulk(set.At(Random(ctx.seed).Below(set.size())).member);
  }
  if (object == nullptr || count == 0) return ctx.reply.Array(0);
  const ZsetReader set(*object);
  if (ctx.deferred != nullptr && AreManyPicks(*object, set.size(), count)) {
    if (!ctx.deferred->Accepts()) return;
    keyspace::ElementCursor held = HoldElements(ctx.keyspace, *object);
    return ctx.deferred->Add(
        ctx.reply, 0,
        [held = std::move(held), count, with_scores, seed = ctx.seed](ReplyWriter& reply) {
          std::vector<ScoredMember> items;
          items.reserve(held.size);
          held.for_each([&](const keyspace::Element& member) {
            items.push_back({member.text, member.score});
          });
          PickMembers(
              reply, seed, items.size(), [&](size_t i) { return items[i]; }, count, with_scores);
          return true;
        });
  }
  const auto at = [&](size_t i) {  // by position, which is faster than by rank
    return set.tree() != nullptr ? set.tree()->AtPosition(i) : set.At(i);
  };
  PickMembers(ctx.reply, ctx.seed, set.size(), at, count, with_scores);
}

void AddIfMatching(ScanReply& scan, const ScanOptions& options, const ScoredMember& item) {
  if (!options.match.Matches(item.member)) return;
  scan.Add(item.member);
  if (options.names_only) return;
  char score[kMaxDoubleChars];
  scan.Add({score, static_cast<size_t>(FormatDouble(score, item.score) - score)});
}

void Zscan(Context& ctx) {
  ScanOptions options;
  if (!ParseCursor(ctx, ctx.args[2], &options.cursor)) return;
  const Object* object = nullptr;
  if (!FindZset(ctx, &object)) return;
  if (object == nullptr) return ReplyScan(ctx, 0, {});
  if (!ParseScanOptions(ctx, 3, Scanned::kZset, &options)) return;
  // More would hold up writes; who scans goes on with the cursor.
  const size_t count = std::min(options.count, kMaxStepsAtOnce);
  const ZsetReader set(*object);
  ScanReply scan(ctx.reply);
  const bool may_leave = ctx.deferred != nullptr;
  const uint64_t next = set.Scan(options.cursor, count, [&](const ScoredMember& item) {
    if (may_leave && options.match.slow()) return;
    AddIfMatching(scan, options, item);
  });
  if (!may_leave || !options.match.slow()) return scan.End(next);
  scan.TakeBack();
  if (!ctx.deferred->Accepts()) return;
  // The pattern is tried behind the locks.
  std::vector<std::pair<std::string, double>> items;
  set.Scan(options.cursor, count,
           [&](const ScoredMember& item) { items.emplace_back(item.member, item.score); });
  ctx.deferred->Add(ctx.reply, 0, [items = std::move(items), options, next](ReplyWriter& reply) {
    ScanReply matching(reply);
    for (const auto& [member, score] : items) {
      AddIfMatching(matching, options, {member, score});
    }
    matching.End(next);
    return true;
  });
}

constexpr CommandSpec kZsetReadCommands[] = {
    Spec("zcard", Zcard, 2, kReadOnly | kFast, kInspectsKey,
         {"key", "1.2.0", "O(1)", "Returns the number of members of a sorted set."}),
    Spec("zscore", Zscore, 3, kReadOnly | kFast, kReadsKey,
         {"key member", "1.2.0", "O(1)", "Returns the score of a member."}),
    Spec("zmscore", Zmscore, -3, kReadOnly | kFast, kReadsKey,
         {"key member...", "6.2.0", "O(N) where N is the number of members to look up",
          "Returns the scores of several members."}),
    Spec("zrank", Zrank<false>, -3, kReadOnly | kFast, kReadsKey,
         {"key member [WITHSCORE]", "2.0.0", "O(log(N))",
          "Returns how many members have a lower score."}),
    Spec("zrevrank", Zrank<true>, -3, kReadOnly | kFast, kReadsKey,
         {"key member [WITHSCORE]", "2.0.0", "O(log(N))",
          "Returns how many members have a higher score."}),
    Spec("zrandmember", Zrandmember, -2, kReadOnly, kReadsKey,
         {"key [count [WITHSCORES]]", "6.2.0", "O(N) where N is the number of members to return",
          "Returns random members of a sorted set."},
         {.tips = "nondeterministic_output", .cost = NoCost}),
    Spec("zscan", Zscan, -3, kReadOnly, kReadsKey,
         {"key cursor [MATCH pattern] [COUNT count] [NOSCORES]", "2.8.0",
          "O(1) for every call, O(N) for a walk over N members",
          "Returns the next members of a walk over a sorted set, with their scores."},
         {.tips = "nondeterministic_output", .cost = NoCost}),
};

}  // namespace

Family ZsetReadCommands() { return {Group::kSortedSet, kZsetReadCommands}; }

}  // namespace kiwi::commands
