// The sorted set commands. Intersections, unions and differences are in zset_algebra.cc.
#include "commands/types/zset.h"

#include <algorithm>
#include <cmath>
#include <limits>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <utility>
#include <vector>

#include "base/numbers.h"
#include "base/random.h"
#include "base/thresholds.h"
#include "commands/core/blocking.h"
#include "commands/core/budget.h"
#include "commands/core/deferred_reply.h"
#include "commands/core/key_events.h"
#include "commands/core/scan_options.h"
#include "commands/core/spec.h"
#include "commands/core/working_memory.h"
#include "commands/types/collection.h"
#include "commands/types/effects.h"
#include "keyspace/old_rules.h"
#include "keyspace/types/type.h"

namespace kiwi::commands {
namespace {

using keyspace::Object;
using keyspace::ScoredMember;
using keyspace::ScoredRange;
using keyspace::Type;
using keyspace::ZsetReader;
using keyspace::ZsetWriter;
using resp::ReplyWriter;

// --- ranges ---

enum class RangeKind : uint8_t { kRank, kScore, kLex };

// A range of ranks, scores or members, parsed from two command arguments.
class RangeSpec {
 public:
  // Returns false after replying with an error.
  bool Parse(Context& ctx, RangeKind kind, std::string_view low, std::string_view high);
  // Returns the ranks in `set` that the range selects. If `reverse` is true, rank arguments count
  // from the end.
  RankRange In(const ZsetReader& set, bool reverse) const;

 private:
  struct Bound {
    double score = 0;
    std::string_view member;
    int infinity = 0;  // -1 for "-", which precedes all members, and 1 for "+".
    bool exclusive = false;
  };
  static bool ParseScore(std::string_view text, Bound* bound);
  static bool ParseMember(std::string_view text, Bound* bound);

  RangeKind kind_ = RangeKind::kRank;
  int64_t first_ = 0;
  int64_t last_ = 0;
  Bound low_;
  Bound high_;
};

bool RangeSpec::ParseScore(std::string_view text, Bound* bound) {
  bound->exclusive = text.starts_with('(');
  if (bound->exclusive) text.remove_prefix(1);
  // As in Redis, a bound is parsed more leniently than a score: an empty one is 0, and one that
  // overflows is infinite.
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
  // Counts the members below the bound, and with `and_equal` also those equal to it.
  const auto count_below = [&](const Bound& bound, bool and_equal) {
    if (kind_ == RangeKind::kScore) return set.CountBelow(bound.score, and_equal);
    if (bound.infinity != 0) return bound.infinity < 0 ? size_t{0} : set.size();
    // Do a binary search by rank instead of descending the tree. If the scores differ, the members
    // are not in lexical order, and the result of a descent would depend on the tree's shape.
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

// --- writes ---

bool Refuses(const AddOptions& options, std::optional<double> old, double score) {
  if (!old) return options.only_existing;
  return options.only_new || (options.only_greater && score <= *old) ||
         (options.only_less && score >= *old);
}

}  // namespace

void AddMembers(Context& ctx, const AddOptions& options, std::span<const ScoredMember> items) {
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kZset, &object)) return;
  ReportEvents(ctx, {'z', options.increment ? "zincr" : "zadd"});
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

AddOptions ParseAddOptions(ArgParser& parser) {
  AddOptions options;
  while (parser.EatFlag("nx", &options.only_new) || parser.EatFlag("xx", &options.only_existing) ||
         parser.EatFlag("gt", &options.only_greater) || parser.EatFlag("lt", &options.only_less) ||
         parser.EatFlag("ch", &options.count_changed) ||
         parser.EatFlag("incr", &options.increment)) {
  }
  return options;
}

// Parses "(score member)..." up to the end.
std::vector<ScoredMember> ParseScoredMembers(ArgParser& parser) {
  std::vector<ScoredMember> items;
  items.reserve(parser.rest().size() / 2);
  while (parser.More()) {
    const double score = parser.Double();
    items.push_back({parser.Next(), score});
  }
  return items;
}

bool ZaddArgs(Context& ctx, AddOptions* options, std::vector<ScoredMember>* items) {
  ArgParser parser(ctx.args, 2);
  *options = ParseAddOptions(parser);
  const size_t left = parser.rest().size();
  parser.Require(left > 0 && left % 2 == 0);
  parser.Require(!options->only_new || !options->only_existing,
                 "ERR XX and NX options at the same time are not compatible");
  parser.Require(options->only_new + options->only_greater + options->only_less <= 1,
                 "ERR GT, LT, and/or NX options at the same time are not compatible");
  parser.Require(!options->increment || left == 2,
                 "ERR INCR option supports a single increment-element pair");
  *items = ParseScoredMembers(parser);
  return parser.Check(ctx);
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

// NoOp::possible for ZADD: returns true if the call has any option, such as NX. A plain ZADD is so
// rarely a no-op that checking it is not worthwhile.
bool HasOption(Args args) {
  ArgParser parser(args, 2);
  ParseAddOptions(parser);
  return parser.position() > 2;
}

void Zincrby(Context& ctx) {
  ArgParser parser(ctx.args, 2);
  const std::vector<ScoredMember> items = ParseScoredMembers(parser);
  if (parser.Check(ctx)) AddMembers(ctx, {.increment = true}, items);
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

// Returns the ranks to remove. Returns an empty range after replying with 0 or with an error.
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

// --- pops ---

constexpr PopEnds kZsetEnds = {{"min", false}, {"max", true}};

std::string_view ZpopName(bool greatest) { return greatest ? "zpopmax" : "zpopmin"; }

// Pops up to `count` members from one end, and replies with each member and its score: as a nested
// pair if `pairs` is true, and otherwise as two consecutive elements.
void PopMembers(Context& ctx, std::string_view key, bool greatest, size_t count, bool pairs) {
  const ZsetReader set(*ctx.db.FindNoTouch(key));
  const size_t popped = std::min(count, set.size());
  const size_t begin = greatest ? set.size() - popped : 0;
  set.ForEach(begin, begin + popped, greatest, [&](const ScoredMember& item) {
    if (pairs) ctx.reply.Array(2);
    ctx.reply.Bulk(item.member);
    ctx.reply.Double(item.score);
  });
  ZsetWriter(ctx.db, key).RemoveRange(begin, begin + popped);
}

template <bool kGreatest>
void Zpop(Context& ctx) {
  if (ctx.args.size() > 3) return ctx.reply.Error(kSyntaxError);
  const bool many = ctx.args.size() == 3;
  int64_t wanted = 1;
  if (many && !CountArg(ctx, ctx.args[2], &wanted)) return;
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kZset, &object)) return;
  if (object == nullptr || wanted == 0) return ctx.reply.Array(0);
  const size_t count = std::min(static_cast<size_t>(wanted), ZsetReader(*object).size());
  const bool pairs = many && ctx.reply.resp3();
  ctx.reply.Array(pairs ? count : 2 * count);
  PopMembers(ctx, ctx.args[1], kGreatest, count, pairs);
}

template <bool kGreatest>
void Bzpop(Context& ctx) {
  if (!TimeoutArg(ctx, ctx.args.back())) return;
  for (const std::string_view key : ctx.args.subspan(1, ctx.args.size() - 2)) {
    const Object* object = nullptr;
    if (!FindOfType(ctx, key, Type::kZset, &object)) return;
    if (IsMissing(ctx, key, object)) continue;
    ctx.reply.Array(3);
    ctx.reply.Bulk(key);
    NoteEffect(ctx, ZpopName(kGreatest), key);
    return PopMembers(ctx, key, kGreatest, 1, /*pairs=*/false);
  }
  ctx.reply.NullArray();
}

// Implements ZMPOP, whose arguments start at args[first].
void PopFromFirst(Context& ctx, size_t first) {
  ArgParser parser(ctx.args, first);
  const PopRequest request = ParsePopRequest(parser, kZsetEnds);
  if (!parser.Check(ctx)) return;
  for (const std::string_view key : request.keys) {
    const Object* object = nullptr;
    if (!FindOfType(ctx, key, Type::kZset, &object)) return;
    if (IsMissing(ctx, key, object)) continue;
    const size_t count = std::min(request.count, ZsetReader(*object).size());
    ctx.reply.Array(2);
    ctx.reply.Bulk(key);
    ctx.reply.Array(count);
    ReportEvents(ctx, {'z', ZpopName(request.last)});
    NoteEffect(ctx, ZpopName(request.last), key, std::to_string(count));
    return PopMembers(ctx, key, request.last, count, /*pairs=*/true);
  }
  ctx.reply.NullArray();
}

void Zmpop(Context& ctx) { PopFromFirst(ctx, 1); }

void Bzmpop(Context& ctx) {
  if (!TimeoutArg(ctx, ctx.args[1])) return;
  PopFromFirst(ctx, 2);
}

bool BzmpopReady(Args args, const keyspace::Db& db) { return ReadyOfRequest(args, db, kZsetEnds); }
size_t BzmpopDemand(Args args) { return DemandOfRequest(args, kZsetEnds); }

constexpr uint16_t kPopped = kKeyRW | kKeyAccess | kKeyDelete;
constexpr KeySpec kZmpopKeys[] = {{.flags = kPopped, .begin = 1, .last = -1, .numbered = true}};
constexpr KeySpec kBzmpopKeys[] = {{.flags = kPopped, .begin = 2, .last = -1, .numbered = true}};

constexpr std::string_view kZpopCost = "O(log(N)+M) where M is the number of members removed";
constexpr std::string_view kCostOfMany =
    "O(K)+O(M*log(N)) where K is the number of keys and M that of members removed";

size_t Members(const Object& set, std::string_view /*queue*/) { return ZsetReader(set).size(); }

constexpr Blocking kZpops{
    .type = Type::kZset, .servable = Members, .ready = ReadyOfKeys, .timeout_ms = TimeoutOfKeys};
constexpr Blocking kZpopsMany{.type = Type::kZset,
                              .servable = Members,
                              .ready = BzmpopReady,
                              .timeout_ms = TimeoutOfRequest,
                              .demand = BzmpopDemand};

// --- members, ranks, random picks and scans ---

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
  if (ctx.args.size() > 4) return ReplyArityError(ctx, kReverse ? "zrevrank" : "zrank");
  ArgParser parser(ctx.args, 3);
  const bool with_score = parser.Eat("withscore");
  if (!parser.done()) return ctx.reply.Error(kSyntaxError);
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

// Replies with up to `count` distinct members, or with -count independent picks if `count` is
// negative. at(i) returns the member at a position below `size`.
template <typename At>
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
  ArgParser parser(ctx.args, 2);
  const bool many = !parser.done();
  const RandomPicks picks = many ? ParseRandomPicks(parser, "withscores") : RandomPicks();
  if (!parser.Check(ctx)) return;
  const int64_t count = picks.count;
  const bool with_scores = picks.with_values;
  const Object* object = nullptr;
  if (!FindZset(ctx, &object)) return;
  if (!many) {
    if (object == nullptr) return ctx.reply.Null();
    const ZsetReader set(*object);
    return ctx.reply.Bulk(set.At(Random(ctx.seed).Below(set.size())).member);
  }
  if (object == nullptr || count == 0) return ctx.reply.Array(0);
  const ZsetReader set(*object);
  if (AreManyPicks(ctx, *object, set.size(), count)) {
    if (!MayDefer(ctx, set.tree() != nullptr ? 0 : object->memory_bytes())) return;
    keyspace::ElementCursor held = HoldElements(ctx.keyspace, *object);
    return ctx.deferred->Add(
        ctx.reply, 0,
        [held = std::move(held), count, with_scores, seed = ctx.seed](ReplyWriter& reply) {
          WorkingMemory memory;
          if (!memory.AddOrReply(held.size * kPickBytesPerElement, reply)) return true;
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
  const auto at = [&](size_t i) {  // Access by position is faster than by rank.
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
  const ZsetReader set(*object);
  const size_t count = options.count;
  if (set.tree() != nullptr && Follows(ctx.db, keyspace::old::kScanByPosition)) {
    constexpr size_t kCountMax = 4096;
    ScanReply scan(ctx.reply);
    const auto add = [&](size_t i) { AddIfMatching(scan, options, set.tree()->AtPosition(i)); };
    return scan.End(ScanByPosition(options.cursor, std::min(count, kCountMax), set.size(), add));
  }
  if (set.tree() != nullptr && keyspace::IsWholeScan(options.cursor, count, set.size()) &&
      IsLongScan(ctx, *object, set.size(), count)) {
    if (!ctx.deferred->Accepts()) return;
    const auto all = std::make_shared<ScoredRange>(set.tree()->Range(0, set.size()));
    return ctx.deferred->Add(ctx.reply, 0, [all, options](ReplyWriter& reply) {
      ScanReply scan(reply);
      all->ForEach(/*reverse=*/false, [&](const ScoredMember& item) {
        if (!options.match.too_complex()) AddIfMatching(scan, options, item);
      });
      scan.End(0, options.match);
      return true;
    });
  }
  ScanReply scan(ctx.reply);
  const bool may_defer = ctx.deferred != nullptr;
  size_t page_bytes = 0;
  const uint64_t next = set.Scan(options.cursor, count, [&](const ScoredMember& item) {
    page_bytes += BytesInTable(item.member);
    if (may_defer && options.match.slow()) return;
    AddIfMatching(scan, options, item);
  });
  if (!may_defer || !options.match.slow()) return scan.End(next);
  scan.TakeBack();
  if (!MayDefer(ctx, page_bytes)) return;
  // The MATCH pattern is slow, so copy the members now and match them after the stripe locks are
  // released.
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

// --- reads of ranges ---

struct RangeOptions {
  RangeKind kind = RangeKind::kRank;
  bool reverse = false;
  bool with_scores = false;
  bool limited = false;
  int64_t offset = 0;
  int64_t count = -1;
};

// How a command selects the order and kind of its range: by options such as REV and BYSCORE
// (ZRANGE), or implicitly by its name (ZREVRANGEBYSCORE).
enum class Choice : uint8_t { kArguments, kImplied };

// Parses the range options and adds them to `options`, which holds those implied by the command's
// name.
RangeOptions ParseRangeOptions(ArgParser& parser, Choice choice, bool may_have_scores,
                               RangeOptions options = {}) {
  static constexpr Keyword<RangeKind> kKinds[] = {{"byscore", RangeKind::kScore},
                                                  {"bylex", RangeKind::kLex}};
  const bool chooses = choice == Choice::kArguments;
  while (parser.More()) {
    if (may_have_scores && parser.EatFlag("withscores", &options.with_scores)) continue;
    if (chooses && !options.reverse && parser.EatFlag("rev", &options.reverse)) continue;
    if (parser.Eat("limit", 2)) {
      options.limited = true;
      options.offset = parser.Int();
      options.count = parser.Int();
    } else {
      parser.Require(chooses && options.kind == RangeKind::kRank);
      options.kind = parser.Choose(kKinds);
    }
  }
  if (options.kind == RangeKind::kRank) {
    parser.Require(
        options.count == -1,
        "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX");
    options.limited = false;
  }
  parser.Require(!options.with_scores || options.kind != RangeKind::kLex,
                 "ERR syntax error, WITHSCORES not supported in combination with BYLEX");
  return options;
}

// Returns true if a range read is sure to return few members, because it has a short rank range or
// a small LIMIT.
template <Choice kChoice, RangeKind kKind = RangeKind::kRank>
bool AsksForFewMembers(Args args) {
  ArgParser parser(args, 4);
  const RangeOptions options =
      ParseRangeOptions(parser, kChoice, /*may_have_scores=*/true, {.kind = kKind});
  if (options.kind == RangeKind::kRank) return NamesFewRanks(args);
  return options.count > 0 && std::cmp_less_equal(options.count, kShortCount);
}

// Applies LIMIT to `range`. If the order is reversed, the offset counts from the end of the range.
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

// Sets *range to the ranks selected by the bounds in args[at] and args[at + 1]. Sets *object to
// null if the key is missing. Returns false after replying with an error.
bool FindRange(Context& ctx, std::string_view key, size_t at, const RangeOptions& options,
               const Object** object, RankRange* range) {
  // In a reversed range of scores or members, the maximum is the first argument.
  const bool turned = options.reverse && options.kind != RangeKind::kRank;
  RangeSpec spec;
  if (!spec.Parse(ctx, options.kind, ctx.args[at + turned], ctx.args[at + !turned])) return false;
  if (!FindOfType(ctx, key, Type::kZset, object)) return false;
  if (*object != nullptr) *range = Limited(spec.In(ZsetReader(**object), options.reverse), options);
  return true;
}

void ReplyRange(Context& ctx, Choice choice, const RangeOptions& implied) {
  ArgParser parser(ctx.args, 4);
  const RangeOptions options = ParseRangeOptions(parser, choice, /*may_have_scores=*/true, implied);
  if (!parser.Check(ctx)) return;
  const Object* object = nullptr;
  RankRange range;
  if (!FindRange(ctx, ctx.args[1], 2, options, &object, &range)) return;
  if (object == nullptr) return ctx.reply.Array(0);
  const ZsetReader set(*object);
  const size_t bytes = object->memory_bytes() / set.size() * range.size();
  if (set.tree() != nullptr && IsLongRead(ctx, range.size(), bytes)) {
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
  ArgParser parser(ctx.args, 5);
  const RangeOptions options =
      ParseRangeOptions(parser, Choice::kArguments, /*may_have_scores=*/false);
  if (!parser.Check(ctx)) return;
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

constexpr CommandSpec kZsetCommands[] = {
    Spec("zadd", Zadd, -4, kWrite | kDenyOom | kFast, kUpdatesKey,
         {"key [NX | XX] [GT | LT] [CH] [INCR] (score member)...", "1.2.0",
          "O(log(N)) for each member", "Adds members to a sorted set, or changes their scores."},
         {.no_op = {ZaddChangesNothing, HasOption}, .events = {'z'}}),
    Spec("zincrby", Zincrby, 4, kWrite | kDenyOom | kFast, kReadsAndUpdatesKey,
         {"key amount member", "1.2.0", "O(log(N))", "Adds to the score of a member."},
         {.events = {'z'}}),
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
    Spec("zpopmin", Zpop<false>, -2, kWrite | kFast, OneKey(kPopped),
         {"key [count]", "5.0.0", kZpopCost,
          "Removes the members with the lowest scores and returns them."},
         {.no_op = {WithoutKey<Zpop<false>>}, .fast_args_max = 2, .events = {'z', "zpopmin"}}),
    Spec("zpopmax", Zpop<true>, -2, kWrite | kFast, OneKey(kPopped),
         {"key [count]", "5.0.0", kZpopCost,
          "Removes the members with the highest scores and returns them."},
         {.no_op = {WithoutKey<Zpop<true>>}, .fast_args_max = 2, .events = {'z', "zpopmax"}}),
    Spec("zmpop", Zmpop, -4, kWrite | kMovableKeys,
         {.key_specs = kZmpopKeys, .find_keys = FindNumberedKeys},
         {"numkeys key... (MIN | MAX) [COUNT count]", "7.0.0", kCostOfMany,
          "Removes members from the first sorted set that has any and returns them."},
         {.events = {'z'}, .effect = effects::AsNoted, .cost = NoCost}),
    Spec("bzpopmin", Bzpop<false>, -3, kWrite | kBlocking | kFast,
         {.keys = {1, -2, 1}, .key_flags = kPopped},
         {"key... timeout", "5.0.0", "O(log(N))",
          "Waits for a sorted set with members and removes the one with the lowest score."},
         {.blocking = &kZpops, .events = {'z', "zpopmin"}, .effect = effects::AsNoted}),
    Spec("bzpopmax", Bzpop<true>, -3, kWrite | kBlocking | kFast,
         {.keys = {1, -2, 1}, .key_flags = kPopped},
         {"key... timeout", "5.0.0", "O(log(N))",
          "Waits for a sorted set with members and removes the one with the highest score."},
         {.blocking = &kZpops, .events = {'z', "zpopmax"}, .effect = effects::AsNoted}),
    Spec("bzmpop", Bzmpop, -5, kWrite | kBlocking | kMovableKeys,
         {.key_specs = kBzmpopKeys, .find_keys = FindNumberedKeysAfterFirst},
         {"timeout numkeys key... (MIN | MAX) [COUNT count]", "7.0.0", kCostOfMany,
          "Waits for a sorted set with members and removes some of them."},
         {.blocking = &kZpopsMany, .events = {'z'}, .effect = effects::AsNoted, .cost = NoCost}),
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
          "Returns the next members and scores in a scan of a sorted set."},
         {.tips = "nondeterministic_output", .cost = NoCost}),
    Spec("zrange", Zrange, -4, kReadOnly | kCheap, kReadsKey,
         {"key min max [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]", "1.2.0",
          kRangeCost, "Returns the members of a range of ranks, scores or strings."},
         {.is_short = AsksForFewMembers<Choice::kArguments>}),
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
         {.is_short = AsksForFewMembers<Choice::kImplied>}),
    Spec("zrangebyscore", RangeBy<RangeKind::kScore, false>, -4, kReadOnly | kCheap, kReadsKey,
         {"key min max [WITHSCORES] [LIMIT offset count]", "1.0.5", kRangeCost,
          "Returns the members of a range of scores."},
         {.is_short = AsksForFewMembers<Choice::kImplied, RangeKind::kScore>}),
    Spec("zrevrangebyscore", RangeBy<RangeKind::kScore, true>, -4, kReadOnly | kCheap, kReadsKey,
         {"key max min [WITHSCORES] [LIMIT offset count]", "2.2.0", kRangeCost,
          "Returns the members of a range of scores, the highest first."},
         {.is_short = AsksForFewMembers<Choice::kImplied, RangeKind::kScore>}),
    Spec("zrangebylex", RangeBy<RangeKind::kLex, false>, -4, kReadOnly, kReadsKey,
         {"key min max [LIMIT offset count]", "2.8.9", kRangeCost,
          "Returns the members between two strings, where all scores are equal."},
         {.cost = NoCost}),
    Spec("zrevrangebylex", RangeBy<RangeKind::kLex, true>, -4, kReadOnly, kReadsKey,
         {"key max min [LIMIT offset count]", "2.8.9", kRangeCost,
          "Returns the members between two strings in reverse order, where all scores are equal."},
         {.cost = NoCost}),
    Spec("zcount", Count<RangeKind::kScore>, 4, kReadOnly | kFast, kReadsKey,
         {"key min max", "2.0.0", "O(log(N))",
          "Returns how many members have a score within a range."}),
    Spec("zlexcount", Count<RangeKind::kLex>, 4, kReadOnly | kFast, kReadsKey,
         {"key min max", "2.8.9", "O(log(N))",
          "Returns how many members lie between two strings, where all scores are equal."}),
};

}  // namespace

Family ZsetCommands() { return {Group::kSortedSet, kZsetCommands}; }

}  // namespace kiwi::commands
