// The string commands.
#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <array>
#include <limits>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/extended.h"
#include "base/function_ref.h"
#include "base/hash.h"
#include "base/numbers.h"
#include "base/thresholds.h"
#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "commands/core/deferred_reply.h"
#include "commands/core/expiry_args.h"
#include "commands/core/key_events.h"
#include "commands/core/spec.h"
#include "commands/core/working_memory.h"
#include "commands/types/effects.h"
#include "keyspace/prefetch.h"
#include "keyspace/types/string_value.h"

namespace kiwi::commands {
namespace {

using keyspace::kNoExpiry;
using keyspace::Object;
using keyspace::StringScratch;
using keyspace::Type;
using resp::ReplyWriter;

// --- whole values ---

// Replies with the value or null. Returns false if the key holds another type, or if the read must
// run again on a worker (see ReplyString).
bool ReplyGet(Context& ctx, std::string_view key, const Object** object) {
  if (!FindOfType(ctx, key, Type::kString, object)) return false;
  if (*object == nullptr) {
    ctx.reply.Null();
    return true;
  }
  CopyBudget budget(ctx);
  return ReplyString(ctx, **object, budget);
}

// Stores the value with the expiry `at_ms`. If that time has passed, stores nothing and expires the
// old value.
void SetUntil(Context& ctx, std::string_view key, std::string_view value, int64_t at_ms) {
  if (at_ms != kNoExpiry && at_ms <= ctx.db.access().expiry_ms()) {
    ctx.db.SetExpiry(key, at_ms);
  } else {
    StringSet(ctx.db, key, value, at_ms);
  }
}

// The option IFEQ, IFNE, IFDEQ or IFDNE, which compares the stored string or its digest with the
// option's argument.
struct Comparison {
  bool wants_equal = true;
  bool of_digest = false;
};
constexpr Keyword<Comparison> kComparisons[] = {
    {"ifeq", {}},
    {"ifne", {.wants_equal = false}},
    {"ifdeq", {.of_digest = true}},
    {"ifdne", {.wants_equal = false, .of_digest = true}}};

constexpr KeyEvent kExpireEvent = {'g', "expire"};
constexpr KeyEvent kPersistEvent = {'g', "persist"};

constexpr size_t kDigestDigits = 16;

// Returns the XXH3 hash of a string in hexadecimal digits, as Redis computes it.
std::string DigestOf(std::string_view bytes) { return fmt::format("{:016x}", Hash64(bytes, 0)); }

// Returns whether the string in `object` satisfies the comparison with `operand`. Returns nullopt
// after replying with an error.
std::optional<bool> Meets(Context& ctx, const Object& object, Comparison comparison,
                          std::string_view operand) {
  keyspace::StringScratch scratch;
  const std::string_view bytes = StringBytes(object, scratch);
  if (!comparison.of_digest) return (bytes == operand) == comparison.wants_equal;
  if (operand.size() != kDigestDigits) {
    ctx.reply.Error("ERR must be exactly 16 hexadecimal characters");
    return std::nullopt;
  }
  if (ctx.budget != nullptr && !ctx.budget->Take({.work = CopyWork(bytes.size())})) {
    RefuseOverBudget(ctx);
    return std::nullopt;
  }
  return EqualsIgnoreCase(operand, DigestOf(bytes)) == comparison.wants_equal;
}

enum class OptionsOf : uint8_t { kSet, kMsetex, kGetex };

// The options of SET, MSETEX and GETEX.
struct ValueOptions {
  std::optional<bool> must_exist;  // NX, XX
  bool get = false;
  ExpiryOption expiry;  // An expiry time, or else PERSIST (for GETEX) or KEEPTTL.
  std::optional<Comparison> comparison;
  std::string_view operand;  // The argument of IFEQ, IFNE, IFDEQ or IFDNE.
};

// Parses the options of `command`. Continues after an error, because the ACL check must detect the
// GET option even in a malformed call.
ValueOptions ParseValueOptions(ArgParser& parser, OptionsOf command) {
  static constexpr Keyword<bool> kConditions[] = {{"nx", false}, {"xx", true}};
  const bool is_set = command == OptionsOf::kSet;
  const bool is_getex = command == OptionsOf::kGetex;
  ValueOptions options;
  while (!parser.done()) {
    if (options.expiry.Eat(parser, is_getex ? "persist" : "keepttl")) continue;
    if (!is_getex && parser.EatExclusive(kConditions, &options.must_exist)) continue;
    if (is_set && parser.EatFlag("get", &options.get)) continue;
    if (const auto comparison = is_set ? parser.Eat(kComparisons, 1) : std::nullopt) {
      parser.Require(!options.comparison);
      options.comparison = comparison;
      options.operand = parser.Next();
    } else {
      parser.Reject();
    }
  }
  parser.Require(!options.must_exist || !options.comparison);
  return options;
}

// Returns the options of SET, ignoring errors.
ValueOptions SetOptions(Args args) {
  ArgParser parser(args, 3);
  return ParseValueOptions(parser, OptionsOf::kSet);
}

// Converts the time argument of an expiry option and stores it in *at_ms. Leaves *at_ms unchanged
// if the option has no time.
bool ExpiryArg(Context& ctx, const ExpiryOption& expiry, std::string_view name, int64_t* at_ms) {
  return !expiry.unit ||
         ExpireArg(ctx, expiry.time, *expiry.unit, /*positive_only=*/true, name, at_ms);
}

bool ParseSet(Context& ctx, ValueOptions* options, int64_t* expire_at_ms) {
  ArgParser parser(ctx.args, 3);
  *options = ParseValueOptions(parser, OptionsOf::kSet);
  return parser.Check(ctx) && ExpiryArg(ctx, options->expiry, "set", expire_at_ms);
}

// Returns whether the condition of SET holds, or nullopt after replying with an error.
std::optional<bool> MayStore(Context& ctx, const ValueOptions& options) {
  if (!options.comparison) {
    return !options.must_exist ||
           (ctx.db.FindNoTouch(ctx.args[1]) != nullptr) == *options.must_exist;
  }
  const Object* const old = ctx.db.FindNoTouch(ctx.args[1]);
  if (old == nullptr) return !options.comparison->wants_equal;
  if (old->type() == Type::kString) return Meets(ctx, *old, *options.comparison, options.operand);
  ctx.reply.Error(kWrongType);
  return std::nullopt;
}

void Set(Context& ctx) {
  const std::string_view key = ctx.args[1];
  if (ctx.args.size() == 3) {  // By far the most frequent form.
    StringSet(ctx.db, key, ctx.args[2], kNoExpiry);
    ctx.reply.Ok();
    return;
  }
  ValueOptions options;
  int64_t at_ms = kNoExpiry;
  if (!ParseSet(ctx, &options, &at_ms)) return;
  const std::optional<bool> stores = MayStore(ctx, options);
  if (!stores) return;
  const Object* old = nullptr;
  if (options.get) {
    if (!ReplyGet(ctx, key, &old)) return;
  } else if (!*stores || options.must_exist == true || options.expiry.has_keyword) {
    old = ctx.db.Find(key);
  }
  if (!*stores) {
    if (!options.get) ctx.reply.Null();
    return;
  }
  if (options.expiry.has_keyword && old != nullptr) at_ms = old->expire_at_ms();
  if (options.expiry.unit) ReportEvents(ctx, kExpireEvent);
  SetUntil(ctx, key, ctx.args[2], at_ms);
  if (!options.get) ctx.reply.Ok();
}

bool HasCondition(Args args) { return args.size() > 3 && SetOptions(args).must_exist.has_value(); }

// Returns false if the SET has the option IFDEQ or IFDNE. These hash the whole stored string, which
// is too slow for a net loop.
bool SetNeedsNoDigest(Args args) {
  return args.size() < 5 || !SetOptions(args).comparison.value_or(Comparison()).of_digest;
}

bool SetIgnoresValue(Args args) {
  if (args.size() == 3) return true;
  const ValueOptions options = SetOptions(args);
  return !options.get && !options.comparison;
}

// Returns the key flags of SET. As in Redis, the option GET needs read permission even in a
// malformed call.
uint16_t KeyFlagsOfSet(Args args) {
  const char* const operand = SetOptions(args).operand.data();
  const bool gets =
      args.size() > 3 && std::ranges::any_of(args.subspan(3), [operand](std::string_view arg) {
        return arg.data() != operand && EqualsIgnoreCase(arg, "get");
      });
  return gets ? kKeyRW | kKeyAccess | kKeyUpdate : kKeyOW | kKeyUpdate;
}

// Forwards a SET to replicas. Sends the resulting string instead if the call has an expiry (which
// must be made absolute) or a comparison such as IFEQ (which replicas may not support).
void EffectOfSet(const AppliedCommand& done, EffectWriter& out) {
  const ValueOptions options = SetOptions(done.args());
  const bool translated = options.expiry.unit || options.comparison;
  translated ? effects::Strings(done, out) : effects::AsSent(done, out);
}

// NoOp::answer for a SET whose NX or XX condition fails, as when a client polls for a lock that
// another client holds.
bool StoresNothing(Context& ctx) {
  ValueOptions options;
  int64_t at_ms = kNoExpiry;
  if (!ParseSet(ctx, &options, &at_ms)) return true;
  if (options.get || !options.must_exist) return false;  // With GET, the reply may be large.
  const bool exists = ctx.db.Find(ctx.args[1]) != nullptr;
  if (exists == *options.must_exist) return false;
  ctx.reply.Null();
  return true;
}

void SetWithTtl(Context& ctx, bool seconds, std::string_view name) {
  int64_t at_ms = 0;
  const ExpireUnit unit{.seconds = seconds, .relative = true};
  if (!ExpireArg(ctx, ctx.args[2], unit, true, name, &at_ms)) return;
  ReportEvents(ctx, kExpireEvent);
  StringSet(ctx.db, ctx.args[1], ctx.args[3], at_ms);
  ctx.reply.Ok();
}

void Setex(Context& ctx) { SetWithTtl(ctx, true, "setex"); }
void Psetex(Context& ctx) { SetWithTtl(ctx, false, "psetex"); }

void Setnx(Context& ctx) {
  const bool missing = ctx.db.Find(ctx.args[1]) == nullptr;
  if (missing) StringSet(ctx.db, ctx.args[1], ctx.args[2], kNoExpiry);
  ctx.reply.Integer(missing);
}

bool IsThere(Context& ctx) {
  if (ctx.db.Find(ctx.args[1]) == nullptr) return false;
  ctx.reply.Integer(0);
  return true;
}

void Get(Context& ctx) {
  const Object* object = nullptr;
  ReplyGet(ctx, ctx.args[1], &object);
}

void Getset(Context& ctx) {
  const Object* object = nullptr;
  if (!ReplyGet(ctx, ctx.args[1], &object)) return;
  StringSet(ctx.db, ctx.args[1], ctx.args[2], kNoExpiry);
}

void Getdel(Context& ctx) {
  const Object* object = nullptr;
  if (ReplyGet(ctx, ctx.args[1], &object) && object != nullptr) ctx.db.Delete(ctx.args[1]);
}

// Deletes the string at args[1] if it satisfies `comparison`, whose operand is the call's last
// argument.
void DeleteIf(Context& ctx, const Object& object, Comparison comparison) {
  if (const std::optional<bool> meets = Meets(ctx, object, comparison, ctx.args.back())) {
    if (*meets) ctx.db.Delete(ctx.args[1]);
    ctx.reply.Integer(*meets);
  }
}

void Delifeq(Context& ctx) {
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kString, &object)) return;
  object == nullptr ? ctx.reply.Integer(0) : DeleteIf(ctx, *object, {});
}

void Delex(Context& ctx) {
  if (ctx.args.size() != 2 && ctx.args.size() != 4) return ReplyArityError(ctx, "delex");
  const Object* const object = ctx.db.Find(ctx.args[1]);
  if (object == nullptr) return ctx.reply.Integer(0);
  if (ctx.args.size() == 2) {
    ctx.db.Delete(ctx.args[1]);
    return ctx.reply.Integer(1);
  }
  if (object->type() != Type::kString) {
    return ctx.reply.Error("ERR Key should be of string type if conditions are specified");
  }
  const std::optional<Comparison> comparison = FindKeyword(ctx.args[2], kComparisons);
  if (!comparison) return ctx.reply.Error("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE");
  DeleteIf(ctx, *object, *comparison);
}

bool DelexNeedsNoDigest(Args args) {
  return args.size() < 3 || !FindKeyword(args[2], kComparisons).value_or(Comparison()).of_digest;
}

void StringDigest(Context& ctx) {
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kString, &object)) return;
  keyspace::StringScratch scratch;
  object == nullptr ? ctx.reply.Null() : ctx.reply.Bulk(DigestOf(StringBytes(*object, scratch)));
}

void Getex(Context& ctx) {
  const std::string_view key = ctx.args[1];
  ArgParser parser(ctx.args, 2);
  const ExpiryOption expiry = ParseValueOptions(parser, OptionsOf::kGetex).expiry;
  int64_t at_ms = 0;
  if (!parser.Check(ctx) || !ExpiryArg(ctx, expiry, "getex", &at_ms)) return;
  const Object* object = nullptr;
  if (!FindOfType(ctx, key, Type::kString, &object)) return;
  if (object == nullptr) {
    ctx.reply.Null();
    return;
  }
  CopyBudget budget(ctx);
  if (!ReplyString(ctx, *object, budget)) return;
  if (expiry.unit) {
    ReportEvents(ctx, kExpireEvent);
    ctx.db.SetExpiry(key, at_ms);
  } else if (expiry.has_keyword) {
    ReportEvents(ctx, kPersistEvent);
    ctx.db.ClearExpiry(key);
  }
}

// Splits `args` into items of `item_args` arguments, each of which begins with a key, and calls
// `visit` for each item until it returns false. The keys are prefetched in groups, so that their
// cache misses overlap, and `db` knows the hash of the item's key.
bool ForEachPrefetched(const Context& ctx, Args args, size_t item_args,
                       FunctionRef<bool(keyspace::Db& db, Args item)> visit) {
  std::array<keyspace::HashedKey, keyspace::Prefetch::kKeysMax> hashed;
  keyspace::Prefetch prefetch(ctx.keyspace);
  keyspace::AccessContext access = ctx.db.access();
  while (args.size() >= item_args) {
    const size_t count = std::min(args.size() / item_args, hashed.size());
    for (size_t i = 0; i < count; ++i) {
      hashed[i] = keyspace::HashedKey::Of(args[i * item_args], ctx.keyspace.hash_seed());
      prefetch.Add(ctx.db.index(), hashed[i].slot, {.key = hashed[i].hash, .element = 0});
    }
    prefetch.Run();
    for (size_t i = 0; i < count; ++i, args = args.subspan(item_args)) {
      access.hashed_key = &hashed[i];
      keyspace::Db db(ctx.keyspace, ctx.db.index(), access);
      if (!visit(db, args.first(item_args))) return false;
    }
  }
  return true;
}

void Mget(Context& ctx) {
  ReplyBound bound(ctx);
  CopyBudget budget(ctx);
  ctx.reply.Array(ctx.args.size() - 1);
  ForEachPrefetched(ctx, ctx.args.subspan(1), 1, [&](keyspace::Db& db, Args key) {
    const Object* const object = db.Find(key[0]);
    if (object == nullptr || object->type() != Type::kString) {
      ctx.reply.Null();
    } else if (!ReplyString(ctx, *object, budget)) {
      return false;
    }
    return !bound.Exceeded();
  });
}

void SetPairs(Context& ctx) {
  ForEachPrefetched(ctx, ctx.args.subspan(1), 2, [](keyspace::Db& db, Args pair) {
    StringSet(db, pair[0], pair[1], kNoExpiry);
    return true;
  });
}

void Mset(Context& ctx) {
  if (ctx.args.size() % 2 == 0) return ReplyArityError(ctx, "mset");
  SetPairs(ctx);
  ctx.reply.Ok();
}

void Msetnx(Context& ctx) {
  if (ctx.args.size() % 2 == 0) return ReplyArityError(ctx, "msetnx");
  const auto missing = [](keyspace::Db& db, Args pair) { return db.Find(pair[0]) == nullptr; };
  if (!ForEachPrefetched(ctx, ctx.args.subspan(1), 2, missing)) return ctx.reply.Integer(0);
  SetPairs(ctx);
  ctx.reply.Integer(1);
}

// Parses "numkeys (key value)...". Returns no pairs after an error.
Args NextMsetexPairs(ArgParser& parser) {
  constexpr std::string_view kBadCount = "ERR invalid numkeys value or out of range";
  const int64_t count = parser.IntAtLeast(1, kBadCount);
  parser.Require(count <= INT32_MAX, kBadCount);
  return parser.ok() ? parser.Take(2 * static_cast<uint64_t>(count)) : Args();
}

void Msetex(Context& ctx) {
  ArgParser parser(ctx.args, 1);
  const Args pairs = NextMsetexPairs(parser);
  const ValueOptions options = ParseValueOptions(parser, OptionsOf::kMsetex);
  int64_t at_ms = kNoExpiry;
  if (!parser.Check(ctx) || !ExpiryArg(ctx, options.expiry, "msetex", &at_ms)) return;
  for (size_t i = 0; i < pairs.size() && options.must_exist; i += 2) {
    if ((ctx.db.Find(pairs[i]) != nullptr) != *options.must_exist) return ctx.reply.Integer(0);
  }
  for (size_t i = 0; i < pairs.size(); i += 2) {
    const Object* const kept = options.expiry.has_keyword ? ctx.db.Find(pairs[i]) : nullptr;
    if (options.expiry.unit) ReportEvents(ctx, kExpireEvent);
    SetUntil(ctx, pairs[i], pairs[i + 1], kept != nullptr ? kept->expire_at_ms() : at_ms);
  }
  ctx.reply.Integer(1);
}

bool FindMsetexKeys(Args args, std::vector<int>* positions) {
  ArgParser parser(args, 1);
  const size_t count = NextMsetexPairs(parser).size();
  for (size_t i = 0; i < count; i += 2) positions->push_back(static_cast<int>(2 + i));
  return parser.ok();
}

// Returns the memory growth of a SET: the size of the new value, minus that of the value it
// replaces.
uint64_t GrowthOfSet(Args args, const keyspace::Db* db) {
  const uint64_t added = GrowthOfArgs(args);
  const Object* const old = db == nullptr ? nullptr : db->FindNoTouch(args[1]);
  return old == nullptr ? added : added - std::min<uint64_t>(added, old->memory_bytes());
}

constexpr KeySpec kSetKeys[] = {{
    .flags = kKeyRW | kKeyAccess | kKeyUpdate | kKeyVariableFlags,
    .begin = 1,
    .notes = "Read as well as written because GET answers the old value",
}};
constexpr KeySpec kGetexKeys[] = {{
    .flags = kKeyRW | kKeyAccess | kKeyUpdate,
    .begin = 1,
    .notes = "Written as well as read because the time to live changes",
}};

constexpr KeySpec kMsetexKeys[] = {
    {.flags = kKeyOW | kKeyUpdate, .begin = 1, .step = 2, .numbered = true}};

// --- ranges ---

// Checks that a string of `size` bytes may grow by `more`. `size` must not be negative.
bool CheckLength(Context& ctx, int64_t size, size_t more) {
  const int64_t max = MaxStringBytes(ctx);
  if (size <= max && static_cast<int64_t>(more) <= max - size) return true;
  ctx.reply.Error("ERR string exceeds maximum allowed size (proto-max-bulk-len)");
  return false;
}

void Getrange(Context& ctx) {
  int64_t start = 0;
  int64_t end = 0;
  if (!IntArg(ctx, ctx.args[2], &start) || !IntArg(ctx, ctx.args[3], &end)) return;
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kString, &object)) return;
  if (object == nullptr || (start < 0 && end < 0 && start > end)) return ctx.reply.Bulk("");
  const auto length = static_cast<int64_t>(StringLength(*object));
  // If a negative index points before the start of the string, clamp it to 0. Unlike in LRANGE,
  // this applies to `end` too.
  if (start < 0) start = std::max<int64_t>(start + length, 0);
  if (end < 0) end = std::max<int64_t>(end + length, 0);
  end = std::min(end, length - 1);
  if (start > end) return ctx.reply.Bulk("");
  CopyBudget budget(ctx);
  if (!ReplySubstring(ctx, *object, static_cast<size_t>(start),
                      static_cast<size_t>(end - start + 1), budget)) {
    return;
  }
}

void Setrange(Context& ctx) {
  int64_t offset = 0;
  if (!IntArg(ctx, ctx.args[2], &offset)) return;
  if (offset < 0) return ctx.reply.Error("ERR offset is out of range");
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kString, &object)) return;
  const std::string_view bytes = ctx.args[3];
  if (bytes.empty()) {  // Changes nothing, whatever the offset.
    return ctx.reply.Integer(object ? static_cast<int64_t>(StringLength(*object)) : 0);
  }
  if (!CheckLength(ctx, offset, bytes.size())) return;
  const size_t length = StringSetRange(ctx.db, ctx.args[1], static_cast<size_t>(offset), bytes);
  ctx.reply.Integer(static_cast<int64_t>(length));
}

void Append(Context& ctx) {
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kString, &object)) return;
  const size_t size = object ? StringLength(*object) : 0;
  if (!CheckLength(ctx, static_cast<int64_t>(size), ctx.args[2].size())) return;
  ctx.reply.Integer(static_cast<int64_t>(StringAppend(ctx.db, ctx.args[1], ctx.args[2])));
}

void Strlen(Context& ctx) {
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kString, &object)) return;
  ctx.reply.Integer(object ? static_cast<int64_t>(StringLength(*object)) : 0);
}

// Returns the minimum length of the string after the call, or 0 if the call changes nothing.
uint64_t EndOfSetrange(Args args) {
  int64_t offset = 0;
  if (!ParseInt64(args[2], &offset) || offset < 0 || args[3].empty()) return 0;
  const uint64_t end = static_cast<uint64_t>(offset) + args[3].size();
  return end > static_cast<uint64_t>(keyspace::kStringBytesMax) ? 0 : end;
}

// --- numbers ---

void IncrementBy(Context& ctx, int64_t increment) {
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kString, &object)) return;
  int64_t value = 0;
  int64_t expire_at_ms = kNoExpiry;
  if (object != nullptr) {
    const std::optional<int64_t> old = StringAsInt(*object);
    if (!old) return ctx.reply.Error(kNotInteger);
    value = *old;
    expire_at_ms = object->expire_at_ms();
  }
  if (__builtin_add_overflow(value, increment, &value)) {
    return ctx.reply.Error(kIncrementOverflow);
  }
  StringSetInt(ctx.db, ctx.args[1], value, expire_at_ms);
  ctx.reply.Integer(value);
}

void Incr(Context& ctx) { IncrementBy(ctx, 1); }
void Decr(Context& ctx) { IncrementBy(ctx, -1); }

void Incrby(Context& ctx) {
  int64_t increment = 0;
  if (IntArg(ctx, ctx.args[2], &increment)) IncrementBy(ctx, increment);
}

void Decrby(Context& ctx) {
  int64_t decrement = 0;
  if (!IntArg(ctx, ctx.args[2], &decrement)) return;
  if (decrement == std::numeric_limits<int64_t>::min()) {  // Cannot be negated.
    return ctx.reply.Error("ERR decrement would overflow");
  }
  IncrementBy(ctx, -decrement);
}

void Incrbyfloat(Context& ctx) {
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kString, &object)) return;
  Extended value;
  int64_t expire_at_ms = kNoExpiry;
  if (object != nullptr) {
    StringScratch scratch;
    if (!Extended::Parse(SpendOnFloat(ctx.budget, StringBytes(*object, scratch)), &value))
      return ctx.reply.Error(kNotFloat);
    expire_at_ms = object->expire_at_ms();
  }
  Extended increment;
  if (!Extended::Parse(ctx.args[2], &increment)) return ctx.reply.Error(kNotFloat);
  value = value + increment;
  if (!value.finite()) return ctx.reply.Error(kIncrementNan);
  const std::string text = SpendOnFloat(ctx.budget, value.ToString());
  StringSet(ctx.db, ctx.args[1], text, expire_at_ms);
  ctx.reply.Bulk(text);
}

// Sends replicas the resulting value instead of INCRBYFLOAT, because a replica's floating-point
// arithmetic may differ from Kiwi's.
void EffectOfIncrbyfloat(const AppliedCommand& done, EffectWriter& out) {
  StringScratch scratch;
  out.Add({"set", done.key(), StringBytes(*done.object(), scratch), "KEEPTTL"});
}

constexpr Flags kFlags = kWrite | kDenyOom | kFast;
constexpr uint16_t kKeyFlags = kKeyRW | kKeyAccess | kKeyUpdate;

// --- INCREX ---

// The arithmetic of INCREX BYINT. It uses 128 bits, so that a sum that would overflow int64_t can
// be treated like any other out-of-bounds result.
struct IntegerCounter {
  using Number = __int128;
  static constexpr std::string_view kMalformed = " is not an integer or out of range";
  static constexpr KeyEvent kEvent = {'$', "incrby"};

  static Number Lowest() { return INT64_MIN; }
  static Number Highest() { return INT64_MAX; }
  static bool Fits(Number number) { return number >= Lowest() && number <= Highest(); }
  static bool Parse(std::string_view text, Number* number) {
    int64_t value = 0;
    if (!ParseInt64(text, &value)) return false;
    *number = value;
    return true;
  }
  static void Store(Context& ctx, Number number, int64_t at_ms) {
    StringSetInt(ctx.db, ctx.args[1], static_cast<int64_t>(number), at_ms);
  }
  static void Reply(Context& ctx, Number number) {
    ctx.reply.Integer(static_cast<int64_t>(number));
  }
};

// The arithmetic of INCREX BYFLOAT.
struct FloatCounter {
  using Number = Extended;
  static constexpr std::string_view kMalformed = " is not a valid float";
  static constexpr KeyEvent kEvent = {'$', "incrbyfloat"};

  static Number Lowest() { return Extended() - Highest(); }
  static Number Highest() { return Extended::Max(); }
  static bool Fits(const Number& number) { return number.finite(); }
  static bool Parse(std::string_view text, Number* number) { return Extended::Parse(text, number); }
  static void Store(Context& ctx, const Number& number, int64_t at_ms) {
    StringSet(ctx.db, ctx.args[1], SpendOnFloat(ctx.budget, number.ToString()), at_ms);
  }
  static void Reply(Context& ctx, const Number& number) {
    ctx.reply.DoubleText(SpendOnFloat(ctx.budget, number.ToString()));
  }
};

struct IncrexOptions {
  bool by_float = false;
  std::optional<std::string_view> increment;
  std::optional<std::string_view> lower;
  std::optional<std::string_view> upper;
  bool saturates = false;
  ExpiryOption expiry;        // An expiry time, or PERSIST.
  bool keeps_expiry = false;  // ENX: set the expiry only if the key has none.
};

// Parses `text` as a number, or returns `otherwise` if `text` is absent. `name` identifies the
// argument in the error message.
template <typename Counter>
typename Counter::Number ParseNumber(ArgParser& parser, std::optional<std::string_view> text,
                                     std::string_view name,
                                     typename Counter::Number otherwise = {}) {
  if (text && !Counter::Parse(*text, &otherwise)) {
    parser.Fail("ERR " + std::string(name).append(Counter::kMalformed));
  }
  return otherwise;
}

// Parses the options of INCREX, none of which may be repeated. LBOUND and UBOUND are kept as text,
// because their type depends on BYFLOAT, which may come later.
IncrexOptions ParseIncrex(ArgParser& parser) {
  IncrexOptions options;
  const auto eat_value = [&](std::string_view word, std::optional<std::string_view>* value) {
    if (*value || !parser.Eat(word, 1)) return false;
    *value = parser.Next();
    return true;
  };
  ExpiryOption& expiry = options.expiry;
  while (parser.More()) {
    if (eat_value("byfloat", &options.increment)) {
      options.by_float = true;
      parser.Require(ParseNumber<FloatCounter>(parser, options.increment, "Increment").finite(),
                     "ERR BYFLOAT increment cannot be Infinity");
    } else if (eat_value("byint", &options.increment)) {
      ParseNumber<IntegerCounter>(parser, options.increment, "Increment");
    } else {
      parser.Require(eat_value("lbound", &options.lower) || eat_value("ubound", &options.upper) ||
                     (!options.saturates && parser.EatFlag("saturate", &options.saturates)) ||
                     (!options.keeps_expiry && parser.EatFlag("enx", &options.keeps_expiry)) ||
                     (!expiry.unit && !expiry.has_keyword && expiry.Eat(parser, "persist")));
    }
    parser.Require(!options.keeps_expiry || !expiry.has_keyword);
  }
  return options;
}

// Stores the new value of INCREX with the expiry that the options ask for.
template <typename Counter>
void StoreCounter(Context& ctx, const IncrexOptions& options, const Object* old, int64_t at_ms,
                  const typename Counter::Number& value) {
  const int64_t old_ms = old != nullptr ? old->expire_at_ms() : kNoExpiry;
  if (options.expiry.has_keyword) {
    ReportEvents(ctx, Counter::kEvent, old_ms != kNoExpiry ? kPersistEvent : KeyEvent());
    Counter::Store(ctx, value, kNoExpiry);
  } else if (!options.expiry.unit || (options.keeps_expiry && old_ms != kNoExpiry)) {
    ReportEvents(ctx, Counter::kEvent);
    Counter::Store(ctx, value, old_ms);
  } else if (at_ms > ctx.db.access().expiry_ms()) {
    ReportEvents(ctx, Counter::kEvent, kExpireEvent);
    Counter::Store(ctx, value, at_ms);
  } else {
    ctx.db.Delete(ctx.args[1]);
  }
}

template <typename Counter>
void IncrementWithin(Context& ctx, ArgParser& parser, const IncrexOptions& options) {
  using Number = typename Counter::Number;
  const Number increment =
      ParseNumber<Counter>(parser, options.increment.value_or("1"), "Increment");
  const Number lower = ParseNumber<Counter>(parser, options.lower, "LBOUND", Counter::Lowest());
  const Number upper = ParseNumber<Counter>(parser, options.upper, "UBOUND", Counter::Highest());
  parser.Require(!(upper < lower), "ERR LBOUND can't be greater than UBOUND");
  parser.Require(!options.keeps_expiry || options.expiry.unit,
                 "ERR ENX flag requires an expiration");
  int64_t at_ms = kNoExpiry;
  const Object* object = nullptr;
  if (!parser.Check(ctx) || !ExpiryArg(ctx, options.expiry, "increx", &at_ms) ||
      !FindOfType(ctx, ctx.args[1], Type::kString, &object)) {
    return;
  }

  StringScratch scratch;
  const Number old = ParseNumber<Counter>(
      parser, object != nullptr ? SpendOnFloat(ctx.budget, StringBytes(*object, scratch)) : "0",
      "value");
  parser.Require(Counter::Fits(old), "ERR value cannot be Infinity");
  if (!parser.Check(ctx)) return;
  const Number sum = old + increment;
  const bool in_bounds = Counter::Fits(sum) && !(sum < lower) && !(upper < sum);
  const bool changes = in_bounds || options.saturates;
  const Number value = changes ? std::clamp(sum, lower, upper) : old;
  if (!Counter::Fits(value) || !Counter::Fits(value - old)) {
    return ctx.reply.Error("ERR applied increment would overflow");
  }
  if (changes) StoreCounter<Counter>(ctx, options, object, at_ms, value);
  ctx.reply.Array(2);
  Counter::Reply(ctx, value);
  Counter::Reply(ctx, value - old);
}

void Increx(Context& ctx) {
  ArgParser parser(ctx.args, 2);
  const IncrexOptions options = ParseIncrex(parser);
  options.by_float ? IncrementWithin<FloatCounter>(ctx, parser, options)
                   : IncrementWithin<IntegerCounter>(ctx, parser, options);
}

// --- LCS ---
//
// Finds the longest common subsequence with the classic table of (|a| + 1) * (|b| + 1) lengths, but
// keeps only two of its rows. Walking back from the end needs just one bit for each cell: whether
// the path went up or left.

// The maximum number of dynamic programming table cells that LCS computes while it holds stripe
// locks. A deferred LCS pauses each time it has computed this many cells.
constexpr size_t kCellsAtOnce = 64 << 10;

// A run of bytes that both strings share. The positions are inclusive.
struct Match {
  size_t a_start, a_end;
  size_t b_start, b_end;
  size_t length() const { return a_end - a_start + 1; }
};

class Subsequence {
 public:
  // Fills in the dynamic programming table, and calls `pause` after every kCellsAtOnce cells.
  // `trace` must be true if Walk will be called, so that the path through the table is recorded.
  Subsequence(std::string_view a, std::string_view b, bool trace, FunctionRef<void()> pause)
      : a_(a), b_(b) {
    std::vector<uint32_t> above(b.size() + 1, 0);
    std::vector<uint32_t> row(b.size() + 1, 0);
    if (trace) went_up_.resize(a.size() * b.size());
    size_t cells = 0;
    for (size_t i = 0; i < a.size(); ++i) {
      for (size_t j = 0; j < b.size(); ++j) {
        if (a[i] == b[j]) {
          row[j + 1] = above[j] + 1;
          continue;
        }
        const bool up = above[j + 1] > row[j];
        row[j + 1] = up ? above[j + 1] : row[j];
        if (trace && up) went_up_[i * b.size() + j] = true;
      }
      above.swap(row);
      cells += b.size();
      if (cells < kCellsAtOnce) continue;
      pause();
      cells = 0;
    }
    length_ = above[b.size()];
  }

  size_t length() const { return length_; }

  // Finds the subsequence and its matches. As in Redis, the last match comes first.
  void Walk(std::string* text, std::vector<Match>* matches) const {
    text->resize(length_);
    size_t at = length_;
    bool extends = false;
    for (size_t i = a_.size(), j = b_.size(); i > 0 && j > 0;) {
      if (a_[i - 1] == b_[j - 1]) {
        --i, --j;
        (*text)[--at] = a_[i];
        if (extends) {
          matches->back().a_start = i;
          matches->back().b_start = j;
        } else {
          matches->push_back({i, i, j, j});
        }
        extends = true;
      } else {
        went_up_[(i - 1) * b_.size() + j - 1] ? --i : --j;
        extends = false;
      }
    }
  }

 private:
  const std::string_view a_;
  const std::string_view b_;
  size_t length_ = 0;
  std::vector<bool> went_up_;
};

struct LcsOptions {
  bool length = false;
  bool indexes = false;
  bool with_lengths = false;
  int64_t min_length = 0;
};

bool ParseLcsOptions(Context& ctx, LcsOptions* options) {
  ArgParser parser(ctx.args, 3);
  while (parser.More()) {
    if (parser.Eat("minmatchlen", 1)) {
      options->min_length = parser.Int();
    } else {
      parser.Require(parser.EatFlag("idx", &options->indexes) ||
                     parser.EatFlag("len", &options->length) ||
                     parser.EatFlag("withmatchlen", &options->with_lengths));
    }
  }
  parser.Require(!options->indexes || !options->length,
                 "ERR If you want both the length and indexes, please just use IDX.");
  return parser.Check(ctx);
}

// Enforces Redis's limit on LCS: the table, at four bytes per cell, must not exceed
// proto-max-bulk-len. Returns false after replying with an error if it does. Kiwi needs less memory
// than that, but keeps the limit because it also bounds the running time.
bool CheckCost(Context& ctx, size_t a_size, size_t b_size) {
  const auto cells = static_cast<unsigned __int128>(a_size + 1) * (b_size + 1);
  if (cells * 4 <= static_cast<unsigned __int128>(MaxStringBytes(ctx))) return true;
  ctx.reply.Error("ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len");
  return false;
}

void ReplyMatchRange(ReplyWriter& reply, size_t start, size_t end) {
  reply.Array(2);
  reply.Integer(static_cast<int64_t>(start));
  reply.Integer(static_cast<int64_t>(end));
}

void ReplyMatches(ReplyWriter& reply, const LcsOptions& options, std::vector<Match> matches,
                  size_t length) {
  std::erase_if(matches, [&](const Match& match) {
    return static_cast<int64_t>(match.length()) < options.min_length;
  });
  reply.Map(2);
  reply.Bulk("matches");
  reply.Array(matches.size());
  for (const Match& match : matches) {
    reply.Array(options.with_lengths ? 3 : 2);
    ReplyMatchRange(reply, match.a_start, match.a_end);
    ReplyMatchRange(reply, match.b_start, match.b_end);
    if (options.with_lengths) reply.Integer(static_cast<int64_t>(match.length()));
  }
  reply.Bulk("len");
  reply.Integer(static_cast<int64_t>(length));
}

void Compare(ReplyWriter& reply, const LcsOptions& options, std::string_view a, std::string_view b,
             FunctionRef<void()> pause) {
  const Subsequence common(a, b, !options.length, pause);
  if (options.length) return reply.Integer(static_cast<int64_t>(common.length()));
  std::string text;
  std::vector<Match> matches;
  common.Walk(&text, &matches);
  if (options.indexes) return ReplyMatches(reply, options, std::move(matches), common.length());
  reply.Bulk(text);
}

void Lcs(Context& ctx) {
  const Object* objects[2] = {ctx.db.Find(ctx.args[1]), ctx.db.Find(ctx.args[2])};
  StringScratch scratch[2];
  std::string_view bytes[2];
  for (int i = 0; i < 2; ++i) {
    if (objects[i] == nullptr) continue;
    if (objects[i]->type() != Type::kString) {
      return ctx.reply.Error("ERR The specified keys must contain string values");
    }
    bytes[i] = StringBytes(*objects[i], scratch[i]);
  }
  LcsOptions options;
  if (!ParseLcsOptions(ctx, &options) || !CheckCost(ctx, bytes[0].size(), bytes[1].size())) return;

  Spend(ctx.budget, {.work = static_cast<int64_t>(bytes[0].size() * bytes[1].size())});
  const bool few = (bytes[0].size() + 1) * (bytes[1].size() + 1) <= kCellsAtOnce;
  // The copies of both strings, two rows of the table, and one bit for each of its cells.
  const size_t peak_bytes = bytes[0].size() + bytes[1].size() * (1 + 2 * sizeof(uint32_t)) +
                            (options.length ? 0 : bytes[0].size() * bytes[1].size() / 8);
  if (few || ctx.deferred == nullptr) {
    WorkingMemory memory(ctx);
    if (!memory.AddOrReply(peak_bytes, ctx.reply)) return;
    return Compare(ctx.reply, options, bytes[0], bytes[1], [] {});
  }
  if (!MayDefer(ctx, 2 * kNotWorthCursor)) return;
  const auto a = std::make_shared<HeldString>(ctx.keyspace, objects[0], bytes[0]);
  const auto b = std::make_shared<HeldString>(ctx.keyspace, objects[1], bytes[1]);
  ctx.deferred->Add(
      ctx.reply, 0, [a, b, options, peak_bytes, &keyspace = ctx.keyspace](ReplyWriter& reply) {
        WorkingMemory memory;
        if (!memory.AddOrReply(peak_bytes, reply)) return true;
        Compare(reply, options, a->Bytes(), b->Bytes(), [&] { keyspace.BetweenHolds(); });
        return true;
      });
}

constexpr CommandSpec kStringCommands[] = {
    Spec("set", Set, -3, kWrite | kDenyOom | kCheap,
         {.keys = {1, 1, 1}, .key_specs = kSetKeys, .key_flags_of = KeyFlagsOfSet},
         {"key value [NX | XX | IFEQ value | IFNE value | IFDEQ digest | IFDNE digest] [GET] [EX "
          "seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | "
          "KEEPTTL]",
          "1.0.0", "O(1)",
          "Stores a string under a key, replacing any value, with optional conditions and expiry."},
         {.growth = GrowthOfSet,
          .no_op = {StoresNothing, HasCondition},
          .is_short = SetNeedsNoDigest,
          .ignores_value = SetIgnoresValue,
          .events = {'$', "set", EventRule::kSets},
          .effect = EffectOfSet}),
    Spec("setex", Setex, 4, kWrite | kDenyOom | kCheap, OneKey(kKeyOW | kKeyUpdate),
         {"key seconds value", "2.0.0", "O(1)",
          "Stores a string that expires after a number of seconds."},
         {.growth = GrowthOfSet,
          .ignores_value = Always,
          .events = {'$', "set", EventRule::kSets},
          .effect = effects::Strings}),
    Spec("psetex", Psetex, 4, kWrite | kDenyOom | kCheap, OneKey(kKeyOW | kKeyUpdate),
         {"key milliseconds value", "2.6.0", "O(1)",
          "Stores a string that expires after a number of milliseconds."},
         {.growth = GrowthOfSet,
          .ignores_value = Always,
          .events = {'$', "set", EventRule::kSets},
          .effect = effects::Strings}),
    Spec("setnx", Setnx, 3, kWrite | kDenyOom | kFast, OneKey(kKeyOW | kKeyInsert),
         {"key value", "1.0.0", "O(1)", "Stores a string only if the key does not exist."},
         {.no_op = {IsThere}, .ignores_value = Always, .events = {'$', "set"}}),
    Spec("get", Get, 2, kReadOnly | kFast, kReadsKey,
         {"key", "1.0.0", "O(1)", "Returns the string under a key."}),
    Spec("getset", Getset, 3, kWrite | kDenyOom | kFast, kReadsAndUpdatesKey,
         {"key value", "1.0.0", "O(1)", "Stores a string, and returns the one that it replaced."},
         {.growth = GrowthOfSet, .events = {'$', "set", EventRule::kSets}}),
    Spec("getdel", Getdel, 2, kWrite | kFast, kTakesFromKey,
         {"key", "6.2.0", "O(1)", "Returns the string under a key and deletes the key."},
         {.events = {'g', "", EventRule::kStores}, .effect = effects::Delete}),
    Spec("delifeq", Delifeq, 3, kWrite | kFast, OneKey(kKeyRM | kKeyDelete),
         {"key value", "9.0.0", "O(1)", "Deletes a key if it holds the given string."},
         {.no_op = {WithoutKey<Delifeq>},
          .events = {'g', "", EventRule::kStores},
          .effect = effects::Delete}),
    Spec("delex", Delex, -2, kWrite | kFast, kDeletesFromKey,
         {"key [IFEQ value | IFNE value | IFDEQ digest | IFDNE digest]", "8.4.0",
          "O(1), and O(N) to compare the digest of a string of N bytes",
          "Deletes a key, optionally only if its string or the string's digest meets a condition."},
         {.no_op = {WithoutKey<Delex>},
          .is_short = DelexNeedsNoDigest,
          .events = {'g', "", EventRule::kStores},
          .effect = effects::Delete}),
    Spec("digest", StringDigest, 2, kReadOnly | kFast, kReadsKey,
         {"key", "8.4.0", "O(N) where N is the length of the string",
          "Returns the XXH3 hash of the string under a key."},
         {.fast_args_max = 0, .cost = CostOfKeys}),
    Spec("getex", Getex, -2, kWrite | kFast, {.keys = {1, 1, 1}, .key_specs = kGetexKeys},
         {"key [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT "
          "unix-time-milliseconds | PERSIST]",
          "6.2.0", "O(1)",
          "Returns the string under a key and sets or removes the key's time to live."},
         {.events = {'g', "", EventRule::kExpires}, .effect = effects::Expiry}),
    Spec("mget", Mget, -2, kReadOnly | kFast, AllKeys(kKeyRO | kKeyAccess),
         {"key...", "1.0.0", "O(N) where N is the number of keys",
          "Returns the strings under several keys, read atomically."},
         {.tips = "request_policy:multi_shard", .fast_args_max = 1 + kShortCount}),
    Spec("mset", Mset, -3, kWrite | kDenyOom | kCheap,
         {.keys = {1, -1, 2}, .key_flags = kKeyOW | kKeyUpdate},
         {"(key value)...", "1.0.1", "O(N) where N is the number of keys",
          "Stores several strings at once: all or none."},
         {.tips = "request_policy:multi_shard response_policy:all_succeeded",
          .ignores_value = Always,
          .events = {'$', "set", EventRule::kSets}}),
    Spec("msetex", Msetex, -4, kWrite | kDenyOom | kCheap | kMovableKeys,
         {.key_specs = kMsetexKeys, .find_keys = FindMsetexKeys},
         {"numkeys (key value)... [NX | XX] [EX seconds | PX milliseconds | EXAT unix-time-seconds "
          "| PXAT unix-time-milliseconds | KEEPTTL]",
          "9.1.0", "O(N) where N is the number of keys",
          "Stores several strings at once, with a condition and one expiry."},
         {.tips = "request_policy:multi_shard response_policy:all_succeeded",
          .ignores_value = Always,
          .events = {'$', "set", EventRule::kSets},
          .effect = effects::Strings}),
    Spec("msetnx", Msetnx, -3, kWrite | kDenyOom | kCheap,
         {.keys = {1, -1, 2}, .key_flags = kKeyOW | kKeyInsert},
         {"(key value)...", "1.0.1", "O(N) where N is the number of keys",
          "Stores several strings at once, only if none of the keys exists."},
         {.ignores_value = Always, .events = {'$', "set"}}),
    Spec("getrange", Getrange, 4, kReadOnly | kCheap, kReadsKey,
         {"key start end", "2.4.0", "O(N) where N is the length of the answer",
          "Returns the part of a string between two positions."}),
    Spec("substr", Getrange, 4, kReadOnly | kCheap, kReadsKey,
         {"key start end", "1.0.0", "O(N) where N is the length of the answer",
          "The old name of GETRANGE."}),
    Spec("setrange", Setrange, 4, kWrite | kDenyOom | kCheap, kUpdatesKey,
         {"key offset value", "2.2.0", "O(N) where N is the length of the value and of the padding",
          "Overwrites a part of a string, padding it with zero bytes up to the offset."},
         {.growth = GrowthOfExtension<EndOfSetrange>,
          .is_short = IsShortExtension<EndOfSetrange>,
          .events = {'$', "setrange"},
          .excess = CostOfExtension<EndOfSetrange>}),
    Spec("append", Append, 3, kWrite | kDenyOom | kFast, kInsertsIntoKey,
         {"key value", "2.0.0", "O(1) amortized for short appended values",
          "Appends to a string; a missing key counts as empty."},
         {.events = {'$', "append"}}),
    Spec("strlen", Strlen, 2, kReadOnly | kFast, kInspectsKey,
         {"key", "2.2.0", "O(1)", "Returns the length of a string in bytes."}),
    Spec("incr", Incr, 2, kFlags, OneKey(kKeyFlags),
         {"key", "1.0.0", "O(1)", "Adds 1 to the integer under a key; a missing key counts as 0."},
         {.events = {'$', "incrby"}}),
    Spec("decr", Decr, 2, kFlags, OneKey(kKeyFlags),
         {"key", "1.0.0", "O(1)",
          "Subtracts 1 from the integer under a key; a missing key counts as 0."},
         {.events = {'$', "incrby"}}),
    Spec("incrby", Incrby, 3, kFlags, OneKey(kKeyFlags),
         {"key increment", "1.0.0", "O(1)",
          "Adds a number to the integer under a key; a missing key counts as 0."},
         {.events = {'$', "incrby"}}),
    Spec("decrby", Decrby, 3, kFlags, OneKey(kKeyFlags),
         {"key decrement", "1.0.0", "O(1)",
          "Subtracts a number from the integer under a key; a missing key counts as 0."},
         {.events = {'$', "incrby"}}),
    Spec("incrbyfloat", Incrbyfloat, 3, kFlags, OneKey(kKeyFlags),
         {"key amount", "2.6.0", "O(1)",
          "Adds a floating-point number to the value of a key; a missing key counts as 0."},
         {.events = {'$', "incrbyfloat"}, .effect = EffectOfIncrbyfloat}),
    Spec("increx", Increx, -2, kFlags, OneKey(kKeyFlags),
         {"key [BYFLOAT amount | BYINT increment] [LBOUND min] [UBOUND max] [SATURATE] [EX seconds "
          "| PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | PERSIST] "
          "[ENX]",
          "8.8.0", "O(1)", "Increments a number within bounds, and sets its time to live."},
         {.events = {'$'}, .effect = effects::Strings}),
    Spec("lcs", Lcs, -3, kReadOnly, {.keys = {1, 2, 1}, .key_flags = kKeyRO | kKeyAccess},
         {"key1 key2 [LEN] [IDX] [MINMATCHLEN count] [WITHMATCHLEN]", "7.0.0",
          "O(N*M) where N and M are the lengths of the two strings",
          "Returns the longest common subsequence of two strings, or its positions."}),
};

}  // namespace

Family StringCommands() { return {Group::kString, kStringCommands}; }

}  // namespace kiwi::commands
