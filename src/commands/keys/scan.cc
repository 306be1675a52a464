// SCAN, KEYS and RANDOMKEY, and the code shared by all scan commands (core/scan_options.h).
#include <algorithm>
#include <memory>
#include <string>

#include "base/glob.h"
#include "base/numbers.h"
#include "base/random.h"
#include "base/text.h"
#include "base/thresholds.h"
#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "commands/core/deferred_reply.h"
#include "commands/core/scan_options.h"
#include "commands/core/spec.h"
#include "commands/core/working_memory.h"
#include "keyspace/key_cursor.h"
#include "keyspace/old_rules.h"

namespace kiwi::commands {

namespace {

constexpr size_t kMaxStars = 1000;

// Returns true if the pattern has more than kMaxStars stars, not counting a final one. Consecutive
// stars count once.
bool TooManyStars(std::string_view glob) {
  if (glob.size() <= 2 * kMaxStars) return false;
  size_t stars = 0;
  bool in_class = false;
  for (size_t i = 0; i + 1 < glob.size(); ++i) {
    if (glob[i] == '\\') {
      ++i;
    } else if (in_class) {
      in_class = glob[i] != ']';
    } else if (glob[i] == '[') {
      in_class = true;
    } else if (glob[i] == '*' && glob[i + 1] != '*') {
      ++stars;
    }
  }
  return stars > kMaxStars;
}

std::optional<keyspace::Type> TypeNamed(std::string_view name) {
  using keyspace::Type;
#define KIWI_ROW(type) \
  if (EqualsIgnoreCase(name, AsciiLower(TypeName(Type::k##type)))) return Type::k##type;
  KIWI_TYPES(KIWI_ROW)
#undef KIWI_ROW
  return std::nullopt;
}

void ParseScanOptions(ArgParser& parser, Scanned scanned, Budget* budget, ScanOptions* options) {
  while (parser.More()) {
    if (parser.Eat("count", 1)) {
      const int64_t count = parser.Int();
      parser.Require(count >= 1);
      options->count = static_cast<size_t>(count);
    } else if (parser.Eat("match", 1)) {
      options->match = KeyPattern(parser.Next(), budget);
    } else if (scanned == Scanned::kKeys && parser.Eat("type", 1)) {
      const std::string_view name = UpToNul(parser.Next());
      options->type = TypeNamed(name);
      if (!options->type) parser.Fail("ERR unknown type name '" + std::string(name) + "'");
    } else if (parser.EatFlag("novalues", &options->names_only)) {
      parser.Require(scanned == Scanned::kHash, "ERR NOVALUES option can only be used in HSCAN");
    } else if (parser.EatFlag("noscores", &options->names_only)) {
      parser.Require(scanned == Scanned::kZset, "ERR NOSCORES option can only be used in ZSCAN");
    } else {
      parser.Reject();
    }
  }
}

bool AsksForFewKeys(Args args) {
  ArgParser parser(args, 2);
  ScanOptions options;
  ParseScanOptions(parser, Scanned::kKeys, nullptr, &options);
  return options.count <= kShortCount;
}

}  // namespace

KeyPattern::KeyPattern(std::string_view glob, Budget* budget)
    : glob_(glob),
      kind_(GlobMatchesAll(glob)  ? Kind::kAll
            : GlobIsLiteral(glob) ? Kind::kLiteral
            : TooManyStars(glob)  ? Kind::kNothing
                                  : Kind::kGlob),
      budget_(budget) {}

bool KeyPattern::Matches(std::string_view text) const {
  switch (kind_) {
    case Kind::kAll:
      return true;
    case Kind::kNothing:
    case Kind::kLiteral:
      // Charge for each comparison, because a scan can pass over many keys without its reply
      // growing.
      Spend(budget_, {.work = kElementWork / 10 + CopyWork(std::min(text.size(), glob_.size()))});
      return kind_ == Kind::kLiteral && text == glob_;
    case Kind::kGlob:
      break;
  }
  if (budget_ != nullptr && budget_->overdrawn()) return false;
  const size_t before = excess_;
  const bool matches = GlobMatch(glob_, text, false, &excess_);
  Spend(budget_,
        {.work = static_cast<int64_t>((glob_.size() + text.size() + excess_ - before) / 2)});
  return matches;
}

bool ParseCursor(Context& ctx, std::string_view text, uint64_t* cursor) {
  if (ParseLenientUint64(text, cursor)) return true;
  ctx.reply.Error("ERR invalid cursor");
  return false;
}

bool ParseScanOptions(Context& ctx, size_t first, Scanned scanned, ScanOptions* options) {
  ArgParser parser(ctx.args, first);
  ParseScanOptions(parser, scanned, ctx.budget, options);
  if (options->type == keyspace::Type::kJson && Follows(ctx.db, keyspace::old::kNoDocuments))
    parser.Fail("ERR unknown type name 'ReJSON-RL'");
  return parser.Check(ctx);
}

void ScanReply::End(uint64_t cursor) {
  std::string header;
  resp::ReplyWriter writer(&header, 2);
  writer.Array(2);
  writer.Bulk(std::to_string(cursor));
  writer.Array(count_);
  reply_.buffer().insert(begin_, header);
}

void ReplyScan(Context& ctx, uint64_t cursor, const std::vector<std::string_view>& elements) {
  ctx.reply.Array(2);
  ctx.reply.Bulk(std::to_string(cursor));
  ctx.reply.Array(elements.size());
  for (const std::string_view element : elements) ctx.reply.Bulk(element);
}

namespace {

using keyspace::AccessContext;
using keyspace::KeyCursor;
using keyspace::KeyList;
using keyspace::Keyspace;
using keyspace::Object;
using resp::ReplyWriter;

constexpr std::string_view kPatternTooComplex =
    "ERR the pattern is too complex for this many keys; use SCAN";

bool IsOfType(const ScanOptions& options, const Object& object) {
  return !options.type || options.type == object.type();
}

// Runs a large SCAN as a series of small steps, and releases the stripe locks between them. Every
// step checks expiry against the time at which the call began.
void ScanInSteps(Keyspace& keyspace, int db_index, const AccessContext& access, ScanOptions options,
                 ReplyWriter& reply) {
  options.match.Forget();
  ScanReply scan(reply);
  KeyList keys;
  uint64_t cursor = options.cursor;
  size_t left = options.count;
  do {
    size_t visited = 0;
    WorkingMemory memory;
    keys.Clear();
    keyspace.BetweenHolds();
    {
      const keyspace::StripeLock lock(keyspace, keyspace::StripeSet::All(),
                                      keyspace::LockMode::kShared);
      const keyspace::Db db(keyspace, db_index, access);
      const auto visit = [&](const Object& object) {
        ++visited;
        if (IsOfType(options, object) && memory.Add(2 * object.key().size()))
          keys.Add(object.key());
      };
      cursor = db.Scan(cursor, std::min(left, kMaxStepsAtOnce), visit, options.slot);
    }
    if (memory.refused()) return scan.Fail(memory::kNoRoomError);
    left -= std::min(left, visited);
    keys.ForEach([&](std::string_view key) {
      if (options.match.Matches(key)) scan.Add(key);
    });
  } while (cursor != 0 && left > 0 && !options.match.too_complex());
  scan.End(cursor);
}

void Scan(Context& ctx) {
  ScanOptions options;
  if (!ParseCursor(ctx, ctx.args[1], &options.cursor)) return;
  if (!ParseScanOptions(ctx, 2, Scanned::kKeys, &options)) return;
  ScanKeys(ctx, options);
}

// Replies with the keys in the cursor's snapshot that match `pattern`. Returns false if the command
// must be run again.
bool WriteKeys(KeyCursor& cursor, const KeyPattern& pattern, ReplyWriter& reply) {
  std::string& buffer = reply.buffer();
  const size_t begin = buffer.size();
  size_t count = 0;
  KeyList keys;
  KeyCursor::Step step = KeyCursor::Step::kMore;
  while ((step = cursor.Next(&keys)) == KeyCursor::Step::kMore) {
    if (pattern.too_complex()) {
      buffer.resize(begin);
      reply.Error(kPatternTooComplex);
      return true;
    }
    keys.ForEach([&](std::string_view key) {
      if (!pattern.Matches(key)) return;
      ++count;
      reply.Bulk(key);
    });
  }
  std::string header;
  ReplyWriter(&header, 2).Array(count);
  buffer.insert(begin, header);
  return step == KeyCursor::Step::kEnd;
}

void Keys(Context& ctx) {
  const KeyPattern pattern(ctx.args[1], ctx.budget);
  WorkingMemory memory(ctx);
  std::vector<std::string_view> keys;
  const bool few = ctx.db.size() <= kMaxStepsAtOnce;
  if (pattern.literal()) {
    if (const Object* object = ctx.db.FindNoTouch(ctx.args[1])) keys.push_back(object->key());
  } else if (few || ctx.deferred == nullptr) {
    SpendOnWalk(ctx, UINT64_MAX);
    ctx.db.ForEach([&](const Object& object) {
      if (ctx.deferred != nullptr ? pattern.slow() : pattern.too_complex()) return;
      if (pattern.Matches(object.key()) && memory.Add(2 * sizeof(std::string_view)))
        keys.push_back(object.key());
    });
    if (!memory.Check(ctx.reply)) return;
    if (ctx.deferred == nullptr && pattern.too_complex())
      return ctx.reply.Error(kPatternTooComplex);
  }
  if (ctx.deferred == nullptr || pattern.literal() || (few && !pattern.slow())) {
    ctx.reply.Array(keys.size());
    for (const std::string_view key : keys) ctx.reply.Bulk(key);
    return;
  }
  if (!MayDefer(ctx, sizeof(KeyCursor) + ctx.args[1].size())) return;
  const auto cursor = std::make_shared<KeyCursor>(ctx.db);
  ctx.deferred->Add(ctx.reply, 0, [cursor, pattern](ReplyWriter& reply) {
    return WriteKeys(*cursor, pattern, reply);
  });
}

bool WriteFirstKey(KeyCursor& cursor, ReplyWriter& reply) {
  KeyList keys;
  const KeyCursor::Step step = cursor.Next(&keys);
  if (step == KeyCursor::Step::kMore) {
    reply.Bulk(keys.front());
  } else {
    reply.Null();
  }
  return step != KeyCursor::Step::kOverflow;
}

// Replies with a random key. Random sampling can fail if nearly all keys have expired but have not
// been removed yet; the reply is then the first live key.
void Randomkey(Context& ctx) {
  Random random(ctx.seed);
  const Object* object = ctx.db.DrawKey(random);
  if (object == nullptr && ctx.deferred != nullptr && ctx.db.size() > kMaxStepsAtOnce) {
    if (!MayDefer(ctx, sizeof(KeyCursor))) return;
    const auto cursor = std::make_shared<KeyCursor>(ctx.db);
    return ctx.deferred->Add(
        ctx.reply, 0, [cursor](ReplyWriter& reply) { return WriteFirstKey(*cursor, reply); });
  }
  SpendOnWalk(ctx, object == nullptr ? UINT64_MAX : 0);
  if (object == nullptr) object = ctx.db.FirstKey();
  if (object == nullptr) return ctx.reply.Null();
  ctx.reply.Bulk(object->key());
}

constexpr CommandSpec kScanCommands[] = {
    Spec("scan", Scan, -2, kReadOnly | kAllStripes | kCheap, kNoKeys,
         {"cursor [MATCH pattern] [COUNT count] [TYPE type]", "2.8.0",
          "O(1) for every call, O(N) for a walk over N keys",
          "Returns the next keys in a scan of the database."},
         {.tips = "nondeterministic_output request_policy:special response_policy:special",
          .is_short = AsksForFewKeys}),
    Spec("keys", Keys, 2, kReadOnly | kAllStripes, kNoKeys,
         {"pattern", "1.0.0", "O(N) where N is the number of keys in the database",
          "Returns all keys that match a pattern."},
         {.categories = kCatKeyspace | kCatDangerous,
          .tips = "request_policy:all_shards nondeterministic_output_order",
          .cost = NoCost}),
    Spec("randomkey", Randomkey, 1, kReadOnly | kAllStripes, kNoKeys,
         {"", "1.0.0", "O(1)", "Returns a random key."},
         {.tips = "request_policy:all_shards response_policy:special nondeterministic_output",
          .cost = NoCost}),
};

}  // namespace

void SpendOnWalk(Context& ctx, uint64_t keys) {
  constexpr int64_t kSlotsWork = 2000;
  constexpr int64_t kKeyWork = 20;
  if (ctx.budget == nullptr) return;
  ctx.budget->Spend(
      {.work = kSlotsWork + kKeyWork * static_cast<int64_t>(std::min(keys, ctx.db.size()))});
}

void ScanKeys(Context& ctx, const ScanOptions& options) {
  SpendOnWalk(ctx, options.count);
  WorkingMemory memory(ctx);
  std::vector<std::string_view> keys;
  uint64_t next = 0;
  if (options.count <= kMaxStepsAtOnce || ctx.deferred == nullptr) {
    const auto visit = [&](const Object& object) {
      if ((options.match.slow() && ctx.deferred != nullptr) || !IsOfType(options, object)) return;
      if (options.match.Matches(object.key()) && memory.Add(2 * sizeof(std::string_view)))
        keys.push_back(object.key());
    };
    next = ctx.db.Scan(options.cursor, options.count, visit, options.slot);
    if (!memory.Check(ctx.reply)) return;
    if (!options.match.slow() || ctx.deferred == nullptr) return ReplyScan(ctx, next, keys);
  }
  if (!ctx.deferred->Accepts()) return;
  ctx.deferred->Add(ctx.reply, 0,
                    [&keyspace = ctx.keyspace, db = ctx.db.index(), access = ctx.db.access(),
                     options](ReplyWriter& reply) {
                      ScanInSteps(keyspace, db, access, options, reply);
                      return true;
                    });
}

Family ScanCommands() { return {Group::kGeneric, kScanCommands}; }

}  // namespace kiwi::commands
