// Intersections, unions and differences of sorted sets. A plain set is treated as a sorted set in
// which every score is 1.
#include <algorithm>
#include <cmath>
#include <optional>
#include <string>
#include <vector>

#include "base/text.h"
#include "commands/core/budget.h"
#include "commands/core/spec.h"
#include "commands/core/working_memory.h"
#include "commands/types/collection.h"
#include "commands/types/effects.h"
#include "commands/types/zset.h"
#include "keyspace/types/set_value.h"

namespace kiwi::commands {

using keyspace::Object;
using keyspace::ScoredMember;
using keyspace::SetReader;
using keyspace::Type;
using keyspace::ZsetReader;

namespace {

// Parses "numkeys key...". `command` is the command name to use in error messages.
Args NextNumberedKeys(ArgParser& parser, std::string_view command) {
  const int64_t count = parser.Int();
  if (count >= 1) return parser.Take(static_cast<uint64_t>(count));
  parser.Fail("ERR at least 1 input key is needed for '" + AsciiLower(command) + "' command");
  return {};
}

enum class ZsetOperation : uint8_t { kIntersection, kUnion, kDifference };
enum class Aggregate : uint8_t { kSum, kMin, kMax, kCount };

// One input of an operation: a set or a sorted set, with its weight.
class Source {
 public:
  // If `counts` is true (AGGREGATE COUNT), every member has the score 1, as in a plain set.
  Source(const Object* object, double weight, bool counts = false)
      : weight_(weight), counts_(counts) {
    if (object == nullptr) return;
    if (object->type() == Type::kSet) {
      size_ = set_.emplace(*object).size();
    } else {
      sorted_.emplace(*object);
      size_ = Temporary(*sorted_).size();
    }
  }

  size_t size() const { return size_; }
  bool Has(std::string_view member) const {
    return set_ ? set_->Contains(member) : sorted_ && sorted_->Score(member).has_value();
  }
  // Returns the member's weighted score, or nullopt if it is missing. As in Redis, infinity times 0
  // yields NaN here. AggregateScores turns a NaN sum into 0, and ignores the NaN for MIN and MAX.
  std::optional<double> Score(std::string_view member) const {
    if (set_) return set_->Contains(member) ? std::optional(weight_) : std::nullopt;
    const auto score = sorted_ ? sorted_->Score(member) : std::nullopt;
    return score ? std::optional(counts_ ? weight_ : *score * weight_) : std::nullopt;
  }
  void ForEach(FunctionRef<void(std::string_view member, double score)> visit) const {
    if (set_) return set_->ForEach([&](std::string_view member) { visit(member, weight_); });
    if (!sorted_) return;
    Temporary(*sorted_).ForEach(0, size_, /*reverse=*/false, [&](const ScoredMember& item) {
      visit(item.member, Weighted(item.score));
    });
  }

  // Visits some members, starting at `position`, which is 0 for the first call. Returns the next
  // position, or 0 after the last member.
  uint64_t VisitSome(uint64_t position, FunctionRef<void(std::string_view member)> visit) const {
    constexpr size_t kPortion = 128;
    if (set_) return set_->VisitSome(position, visit);
    const uint64_t end = std::min<uint64_t>(size(), position + kPortion);
    if (position < end) {
      sorted_->ForEach(position, end, /*reverse=*/false,
                       [&](const ScoredMember& item) { visit(item.member); });
    }
    return end < size() ? end : 0;
  }

 private:
  // A reader keeps the members of a packed set once it has unpacked them. A call may name one key
  // thousands of times, so only temporary readers do that.
  static ZsetReader Temporary(const ZsetReader& reader) { return reader; }
  double Weighted(double score) const {
    const double weighted = counts_ ? weight_ : score * weight_;
    return std::isnan(weighted) ? 0 : weighted;  // Infinity times 0.
  }

  double weight_;
  bool counts_;
  size_t size_ = 0;
  std::optional<SetReader> set_;
  std::optional<ZsetReader> sorted_;
};

double AggregateScores(Aggregate how, double a, double b) {
  if (how == Aggregate::kMin) return std::min(a, b);
  if (how == Aggregate::kMax) return std::max(a, b);
  const double sum = a + b;
  return std::isnan(sum) ? 0 : sum;  // Infinities of opposite signs.
}

// Computes the union, intersection or difference. For a union or intersection, `sources` must be
// sorted by size: Redis adds the scores in that order, and a floating-point sum depends on the
// order. The result is incomplete if `memory` is refused.
MemberScores CombineZsets(ZsetOperation operation, Aggregate how,
                          const std::vector<Source>& sources, WorkingMemory& memory) {
  MemberScores result;
  const auto fits = [&](std::string_view member) {
    return memory.Add(BytesInTable(member) + sizeof(ScoredMember));
  };
  if (operation == ZsetOperation::kUnion) {
    for (const Source& source : sources) {
      source.ForEach([&](std::string_view member, double score) {
        if (memory.refused()) return;
        const auto [at, is_new] = result.try_emplace(std::string(member), score);
        if (is_new && !fits(member)) return;
        if (!is_new) at->second = AggregateScores(how, at->second, score);
      });
    }
    return result;
  }
  size_t others_size = 0;
  for (size_t i = 1; i < sources.size(); ++i) others_size += sources[i].size();
  if (operation == ZsetOperation::kDifference &&
      TableIsFaster(sources[0].size(), others_size, sources.size() - 1)) {
    MemberSet removed;
    for (size_t i = 1; i < sources.size(); ++i) {
      sources[i].ForEach([&](std::string_view member, double) {
        if (!removed.contains(member) && fits(member)) removed.emplace(member);
      });
    }
    sources[0].ForEach([&](std::string_view member, double score) {
      if (!removed.contains(member) && fits(member)) result.emplace(member, score);
    });
    return result;
  }
  sources[0].ForEach([&](std::string_view member, double score) {
    for (size_t i = 1; i < sources.size(); ++i) {
      const std::optional<double> other = sources[i].Score(member);
      if (other.has_value() != (operation == ZsetOperation::kIntersection)) return;
      if (other) score = AggregateScores(how, score, *other);
    }
    if (fits(member)) result.emplace(member, score);
  });
  return result;
}

struct CombineOptions {
  std::vector<double> weights;
  Aggregate aggregate = Aggregate::kSum;
  bool with_scores = false;
};

void ParseCombineOptions(ArgParser& parser, ZsetOperation operation, bool may_have_scores,
                         CombineOptions* options) {
  static constexpr Keyword<Aggregate> kAggregates[] = {{"sum", Aggregate::kSum},
                                                       {"min", Aggregate::kMin},
                                                       {"max", Aggregate::kMax},
                                                       {"count", Aggregate::kCount}};
  const bool weighs = operation != ZsetOperation::kDifference;
  while (parser.More()) {
    if (weighs && parser.Eat("weights", options->weights.size())) {
      for (double& weight : options->weights) {
        weight = parser.Double("ERR weight value is not a float");
      }
    } else if (weighs && parser.Eat("aggregate", 1)) {
      options->aggregate = parser.Choose(kAggregates);
    } else {
      parser.Require(may_have_scores && parser.EatFlag("withscores", &options->with_scores));
    }
  }
}

// Returns false after replying with an error if a key holds neither a set nor a sorted set, or if
// `memory` is refused.
bool FindSources(Context& ctx, ZsetOperation operation, Args keys, const CombineOptions& options,
                 WorkingMemory& memory, std::vector<Source>* sources) {
  struct Found {
    const Object* object;
    double weight;
    size_t size;
  };
  if (!memory.AddOrReply(keys.size() * (2 * sizeof(Found) + sizeof(Source)), ctx.reply))
    return false;
  std::vector<Found> found;
  for (size_t i = 0; i < keys.size(); ++i) {
    const Object* const object = ctx.db.Find(keys[i]);
    if (object != nullptr && object->type() != Type::kSet && object->type() != Type::kZset) {
      ctx.reply.Error(kWrongType);
      return false;
    }
    found.push_back({object, options.weights[i], Source(object, 1).size()});
  }
  if (operation != ZsetOperation::kDifference) {
    std::stable_sort(found.begin(), found.end(),
                     [](const Found& a, const Found& b) { return a.size < b.size; });
  }
  sources->reserve(found.size());
  for (const Found& one : found) {
    sources->emplace_back(one.object, one.weight, options.aggregate == Aggregate::kCount);
  }
  return true;
}

// Parses the arguments, starting with numkeys at args[at], and computes the result. Returns false
// after replying with an error.
bool CombineArgs(Context& ctx, size_t at, ZsetOperation operation, bool may_have_scores,
                 WorkingMemory& memory, CombineOptions* options, MemberScores* result) {
  ArgParser parser(ctx.args, at);
  const Args keys = NextNumberedKeys(parser, ctx.args[0]);
  options->weights.assign(keys.size(), 1);
  for (const std::string_view key : keys) {  // Redis checks the types before the options.
    const Object* const object = ctx.db.FindNoTouch(key);
    parser.Require(
        object == nullptr || object->type() == Type::kSet || object->type() == Type::kZset,
        kWrongType);
  }
  ParseCombineOptions(parser, operation, may_have_scores, options);
  if (!parser.Check(ctx)) return false;
  std::vector<Source> sources;
  if (!FindSources(ctx, operation, keys, *options, memory, &sources)) return false;
  *result = CombineZsets(operation, options->aggregate, sources, memory);
  return memory.Check(ctx.reply);
}

template <ZsetOperation kOperation>
void ReplyZsetResult(Context& ctx) {
  CombineOptions options;
  WorkingMemory memory(ctx);
  MemberScores result;
  if (!CombineArgs(ctx, 1, kOperation, /*may_have_scores=*/true, memory, &options, &result)) return;
  std::vector<ScoredMember> items;
  items.reserve(result.size());
  for (const auto& [member, score] : result) items.push_back({member, score});
  std::sort(items.begin(), items.end());
  ReplyMemberCount(ctx.reply, items.size(), options.with_scores);
  for (const ScoredMember& item : items) ReplyMember(ctx.reply, item, options.with_scores);
}

template <ZsetOperation kOperation>
void StoreZsetResult(Context& ctx) {
  CombineOptions options;
  WorkingMemory memory(ctx);
  MemberScores result;
  if (!CombineArgs(ctx, 2, kOperation, /*may_have_scores=*/false, memory, &options, &result))
    return;
  // Sort the members, because the stored value must not depend on the order of a hash table.
  std::vector<ScoredMember> items;
  items.reserve(result.size());
  for (const auto& [member, score] : result) items.push_back({member, score});
  std::sort(items.begin(), items.end());
  StoreMembers(ctx, ctx.args[1], items);
}

// If the call uses AGGREGATE COUNT, sends replicas the resulting value instead of the command,
// because they may not support that option.
void EffectOfCombining(const AppliedCommand& done, EffectWriter& out) {
  ArgParser parser(done.args(), 2);
  CombineOptions options;
  options.weights.resize(NextNumberedKeys(parser, {}).size());
  ParseCombineOptions(parser, ZsetOperation::kUnion, /*may_have_scores=*/false, &options);
  options.aggregate == Aggregate::kCount ? effects::State(done, out) : effects::AsSent(done, out);
}

void Zintercard(Context& ctx) {
  ArgParser parser(ctx.args, 1);
  const Args keys = NextNumberedKeys(parser, ctx.args[0]);
  if (!parser.Check(ctx)) return;
  WorkingMemory memory(ctx);
  std::vector<Source> sources;
  const CombineOptions options = {.weights = std::vector<double>(keys.size(), 1)};
  if (!FindSources(ctx, ZsetOperation::kIntersection, keys, options, memory, &sources)) return;
  const int64_t limit = ParseCardLimit(parser);
  if (!parser.Check(ctx)) return;
  const auto others = std::span(sources).subspan(1);
  int64_t count = 0;
  uint64_t position = 0;
  do {
    position = sources[0].VisitSome(position, [&](std::string_view member) {
      Spend(ctx.budget, CostOfLookups(member, sources.size()));
      count += std::all_of(others.begin(), others.end(),
                           [&](const Source& source) { return source.Has(member); });
    });
  } while (position != 0 && (limit == 0 || count < limit));
  ctx.reply.Integer(limit == 0 ? count : std::min(count, limit));
}

bool FindStoreKeys(Args args, std::vector<int>* positions) {
  positions->push_back(1);
  return FindNumberedKeysAfterFirst(args, positions);
}

uint64_t GrowthOfZsetStore(Args args, const keyspace::Db* db) {
  std::vector<int> positions;
  if (db == nullptr) return kUnknownGrowth;
  uint64_t bytes = GrowthOfArgs(args.first(2));
  if (!FindStoreKeys(args, &positions)) return bytes;
  for (size_t i = 1; i < positions.size(); ++i) {
    const Object* const object = db->FindNoTouch(args[static_cast<size_t>(positions[i])]);
    if (object != nullptr && (object->type() == Type::kSet || object->type() == Type::kZset)) {
      bytes += 2 * object->memory_bytes() + Source(object, 1).size() * kMemberBytesMax;
    }
  }
  return bytes;
}

constexpr KeySpec kReadKeys[] = {
    {.flags = kKeyRO | kKeyAccess, .begin = 1, .last = -1, .numbered = true},
};
constexpr KeySpec kZsetStoreKeys[] = {
    {.flags = kKeyOW | kKeyUpdate, .begin = 1},
    {.flags = kKeyRO | kKeyAccess, .begin = 2, .last = -1, .numbered = true},
};

constexpr std::string_view kZsetAlgebraCost =
    "O(N)+O(M*log(M)) where N is the size of all sets and M that of the result";

constexpr CommandSpec kZsetAlgebraCommands[] = {
    Spec("zunion", ReplyZsetResult<ZsetOperation::kUnion>, -3, kReadOnly | kMovableKeys,
         {.key_specs = kReadKeys, .find_keys = FindNumberedKeys},
         {"numkeys key... [WEIGHTS weight...] [AGGREGATE (SUM | MIN | MAX | COUNT)] [WITHSCORES]",
          "6.2.0", kZsetAlgebraCost, "Returns the members that at least one set has."}),
    Spec("zinter", ReplyZsetResult<ZsetOperation::kIntersection>, -3, kReadOnly | kMovableKeys,
         {.key_specs = kReadKeys, .find_keys = FindNumberedKeys},
         {"numkeys key... [WEIGHTS weight...] [AGGREGATE (SUM | MIN | MAX | COUNT)] [WITHSCORES]",
          "6.2.0", kZsetAlgebraCost, "Returns the members that all sets have."},
         {.cost = CostOfIntersection}),
    Spec("zdiff", ReplyZsetResult<ZsetOperation::kDifference>, -3, kReadOnly | kMovableKeys,
         {.key_specs = kReadKeys, .find_keys = FindNumberedKeys},
         {"numkeys key... [WITHSCORES]", "6.2.0", kZsetAlgebraCost,
          "Returns the members of the first set that no other has."},
         {.cost = CostOfDifference}),
    Spec("zintercard", Zintercard, -3, kReadOnly | kMovableKeys,
         {.key_specs = kReadKeys, .find_keys = FindNumberedKeys},
         {"numkeys key... [LIMIT count]", "7.0.0", kZsetAlgebraCost,
          "Returns how many members all sets have."},
         {.cost = NoCost, .excess = CostOfRepeatedKeys}),
    Spec("zunionstore", StoreZsetResult<ZsetOperation::kUnion>, -4,
         kWrite | kDenyOom | kMovableKeys,
         {.keys = {1, 1, 1}, .key_specs = kZsetStoreKeys, .find_keys = FindStoreKeys},
         {"destination numkeys key... [WEIGHTS weight...] [AGGREGATE (SUM | MIN | MAX | COUNT)]",
          "2.0.0", kZsetAlgebraCost, "Stores the members that at least one set has."},
         {.growth = GrowthOfZsetStore,
          .events = {'z', "zunionstore", EventRule::kStores},
          .effect = EffectOfCombining}),
    Spec("zinterstore", StoreZsetResult<ZsetOperation::kIntersection>, -4,
         kWrite | kDenyOom | kMovableKeys,
         {.keys = {1, 1, 1}, .key_specs = kZsetStoreKeys, .find_keys = FindStoreKeys},
         {"destination numkeys key... [WEIGHTS weight...] [AGGREGATE (SUM | MIN | MAX | COUNT)]",
          "2.0.0", kZsetAlgebraCost, "Stores the members that all sets have."},
         {.growth = GrowthOfZsetStore,
          .events = {'z', "zinterstore", EventRule::kStores},
          .effect = EffectOfCombining,
          .cost = CostOfIntersection}),
    Spec("zdiffstore", StoreZsetResult<ZsetOperation::kDifference>, -4,
         kWrite | kDenyOom | kMovableKeys,
         {.keys = {1, 1, 1}, .key_specs = kZsetStoreKeys, .find_keys = FindStoreKeys},
         {"destination numkeys key...", "6.2.0", kZsetAlgebraCost,
          "Stores the members of the first set that no other has."},
         {.growth = GrowthOfZsetStore,
          .events = {'z', "zdiffstore", EventRule::kStores},
          .cost = CostOfDifference}),
};

}  // namespace

Family ZsetAlgebraCommands() { return {Group::kSortedSet, kZsetAlgebraCommands}; }

}  // namespace kiwi::commands
