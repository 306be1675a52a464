// Strings as whole values: SET and its relatives, GET and its relatives, MSET.
#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <optional>

#include "base/hash.h"
#include "base/numbers.h"
#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "commands/core/large_reply.h"
#include "commands/core/set_options.h"
#include "commands/core/spec.h"
#include "commands/types/effects.h"
#include "keyspace/types/string_value.h"

namespace kiwi::commands {
namespace {

using keyspace::kNoExpiry;
using keyspace::Object;
using keyspace::Type;

// Writes the value or null. False: not a string, the error is written; or as ReplyString.
bool ReplyGet(Context& ctx, std::string_view key, const Object** object) {
  if (!FindOfType(ctx, key, Type::kString, object)) return false;
  if (*object == nullptr) {
    ctx.reply.Null();
    return true;
  }
  CopyBudget budget(ctx);
  return ReplyString(ctx, **object, budget);
}

// A value whose time has already come is not stored, and the old one expires.
void SetUntil(Context& ctx, std::string_view key, std::string_view value, int64_t at_ms) {
  if (at_ms != kNoExpiry && at_ms <= ctx.now_ms()) {
    ctx.db.SetExpiry(key, at_ms);
  } else {
    StringSet(ctx.db, key, value, at_ms);
  }
}

constexpr size_t kDigestDigits = 16;

// Returns the XXH3 hash of a string in hexadecimal digits, as Redis computes it.
std::string DigestOf(std::string_view bytes) { return fmt::format("{:016x}", Hash64(bytes, 0)); }

// Returns whether the string meets the comparison, or nullopt if an error is written.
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
  bool nx = false;
  bool xx = false;
  bool get = false;
  bool keep_ttl = false;
  bool persist = false;
  std::string_view expire = {};  // null: none
  std::string_view expire_option = {};
  ExpireUnit unit;
  std::optional<Comparison> comparison;
  std::string_view operand = {};  // The comparison applies to this argument.
};

// The expiry options exclude each other, but each may be repeated; the last one counts.
bool TakeExpire(std::string_view option, std::string_view value, ValueOptions* options) {
  static constexpr struct {
    std::string_view name;
    ExpireUnit unit;
  } kUnits[] = {{"ex", {true, true}},
                {"px", {false, true}},
                {"exat", {true, false}},
                {"pxat", {false, false}}};
  if (options->keep_ttl || options->persist) return false;
  for (const auto& [name, unit] : kUnits) {
    if (!EqualsIgnoreCase(option, name)) continue;
    if (!options->expire_option.empty() && options->expire_option != name) return false;
    options->expire_option = name;
    options->expire = value;
    options->unit = unit;
    return true;
  }
  return false;
}

bool TakeComparison(std::string_view option, std::string_view operand, ValueOptions* options) {
  if (options->nx || options->xx || options->comparison) return false;
  options->comparison = ComparisonNamed(option);
  options->operand = operand;
  return options->comparison.has_value();
}

bool TakeSetFlag(std::string_view option, OptionsOf command, ValueOptions* options) {
  const bool compares = options->comparison.has_value();
  if (EqualsIgnoreCase(option, "nx") && !options->xx && !compares) return options->nx = true;
  if (EqualsIgnoreCase(option, "xx") && !options->nx && !compares) return options->xx = true;
  if (EqualsIgnoreCase(option, "get") && command == OptionsOf::kSet) return options->get = true;
  if (EqualsIgnoreCase(option, "keepttl") && options->expire_option.empty()) {
    return options->keep_ttl = true;
  }
  return false;
}

bool TakePersist(std::string_view option, ValueOptions* options) {
  if (!EqualsIgnoreCase(option, "persist") || !options->expire_option.empty()) return false;
  return options->persist = true;
}

bool ParseStringOptions(Context& ctx, size_t first, OptionsOf command, ValueOptions* options) {
  for (size_t i = first; i < ctx.args.size(); ++i) {
    const std::string_view option = ctx.args[i];
    if (command == OptionsOf::kGetex ? TakePersist(option, options)
                                     : TakeSetFlag(option, command, options)) {
      continue;
    }
    if (i + 1 < ctx.args.size() &&
        (TakeExpire(option, ctx.args[i + 1], options) ||
         (command == OptionsOf::kSet && TakeComparison(option, ctx.args[i + 1], options)))) {
      ++i;
      continue;
    }
    ctx.reply.Error(kSyntaxError);
    return false;
  }
  return true;
}

// Reads the options of SET. False: the error is written.
bool ParseSet(Context& ctx, ValueOptions* options, int64_t* expire_at_ms) {
  return ParseStringOptions(ctx, 3, OptionsOf::kSet, options) &&
         (options->expire_option.empty() ||
          ExpireArg(ctx, options->expire, options->unit, true, "set", expire_at_ms));
}

// Returns whether the condition of SET lets it store, or nullopt if an error is written.
std::optional<bool> MayStore(Context& ctx, const ValueOptions& options) {
  if (!options.comparison) {
    return options.nx == options.xx || (ctx.db.FindNoTouch(ctx.args[1]) != nullptr) == options.xx;
  }
  const Object* const old = ctx.db.FindNoTouch(ctx.args[1]);
  if (old == nullptr) return !options.comparison->wants_equal;
  if (old->type() == Type::kString) return Meets(ctx, *old, *options.comparison, options.operand);
  ctx.reply.Error(kWrongType);
  return std::nullopt;
}

void Set(Context& ctx) {
  const std::string_view key = ctx.args[1];
  if (ctx.args.size() == 3) {  // by far the most frequent form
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
  } else if (!*stores || options.xx || options.keep_ttl) {
    old = ctx.db.Find(key);
  }
  if (!*stores) {
    if (!options.get) ctx.reply.Null();
    return;
  }
  if (options.keep_ttl && old != nullptr) at_ms = old->expire_at_ms();
  SetUntil(ctx, key, ctx.args[2], at_ms);
  if (!options.get) ctx.reply.Ok();
}

bool HasCondition(Args args) { return args.size() > 3 && HasSetOption(args, {"nx", "xx"}); }

// A digest takes time in proportion to the stored string.
bool SetNeedsNoDigest(Args args) {
  return args.size() < 5 || !HasSetOption(args, {"ifdeq", "ifdne"});
}

// SET NX of a lock that is taken, for example.
bool StoresNothing(Context& ctx) {
  ValueOptions options;
  int64_t at_ms = kNoExpiry;
  if (!ParseSet(ctx, &options, &at_ms)) return true;
  if (options.get || options.nx == options.xx) return false;  // the old value may be large
  const bool exists = ctx.db.Find(ctx.args[1]) != nullptr;
  if (exists == options.xx) return false;
  ctx.reply.Null();
  return true;
}

void SetWithTtl(Context& ctx, bool seconds, std::string_view name) {
  int64_t at_ms = 0;
  const ExpireUnit unit{.seconds = seconds, .relative = true};
  if (!ExpireArg(ctx, ctx.args[2], unit, true, name, &at_ms)) return;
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

// Deletes the string at args[1] if it meets the comparison with the last argument.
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
  const std::optional<Comparison> comparison = ComparisonNamed(ctx.args[2]);
  if (!comparison) return ctx.reply.Error("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE");
  DeleteIf(ctx, *object, *comparison);
}

bool DelexNeedsNoDigest(Args args) {
  return args.size() < 3 || !ComparisonNamed(args[2]).value_or(Comparison()).of_digest;
}

void StringDigest(Context& ctx) {
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kString, &object)) return;
  keyspace::StringScratch scratch;
  object == nullptr ? ctx.reply.Null() : ctx.reply.Bulk(DigestOf(StringBytes(*object, scratch)));
}

void Getex(Context& ctx) {
  const std::string_view key = ctx.args[1];
  ValueOptions options;
  if (!ParseStringOptions(ctx, 2, OptionsOf::kGetex, &options)) return;
  int64_t at_ms = 0;
  const bool expires = !options.expire_option.empty();
  if (expires && !ExpireArg(ctx, options.expire, options.unit, true, "getex", &at_ms)) return;
  const Object* object = nullptr;
  if (!FindOfType(ctx, key, Type::kString, &object)) return;
  if (object == nullptr) {
    ctx.reply.Null();
    return;
  }
  CopyBudget budget(ctx);
  if (!ReplyString(ctx, *object, budget)) return;
  if (expires) {
    ctx.db.SetExpiry(key, at_ms);
  } else if (options.persist) {
    ctx.db.ClearExpiry(key);
  }
}

void Mget(Context& ctx) {
  ReplyBound bound(ctx);
  CopyBudget budget(ctx);
  ctx.reply.Array(ctx.args.size() - 1);
  for (const std::string_view key : ctx.args.subspan(1)) {
    const Object* object = ctx.db.Find(key);
    if (object == nullptr || object->type() != Type::kString) {
      ctx.reply.Null();
    } else if (!ReplyString(ctx, *object, budget)) {
      return;
    }
    if (bound.Exceeded()) return;
  }
}

void SetPairs(Context& ctx) {
  for (size_t i = 1; i + 1 < ctx.args.size(); i += 2) {
    StringSet(ctx.db, ctx.args[i], ctx.args[i + 1], kNoExpiry);
  }
}

void Mset(Context& ctx) {
  if (ctx.args.size() % 2 == 0) return ReplyArityError(ctx, "mset");
  SetPairs(ctx);
  ctx.reply.Ok();
}

void Msetnx(Context& ctx) {
  if (ctx.args.size() % 2 == 0) return ReplyArityError(ctx, "msetnx");
  for (size_t i = 1; i < ctx.args.size(); i += 2) {
    if (ctx.db.Find(ctx.args[i]) != nullptr) return ctx.reply.Integer(0);
  }
  SetPairs(ctx);
  ctx.reply.Integer(1);
}

void Msetex(Context& ctx) {
  int64_t count = 0;
  if (!ParseInt64(ctx.args[1], &count) || count < 1 || count > INT32_MAX) {
    return ctx.reply.Error("ERR invalid numkeys value or out of range");
  }
  const size_t end = FirstOptionOfMsetex(ctx.args);
  if (end == 0) return ctx.reply.Error(kSyntaxError);
  ValueOptions options;
  if (!ParseStringOptions(ctx, end, OptionsOf::kMsetex, &options)) return;
  int64_t at_ms = kNoExpiry;
  const bool expires = !options.expire_option.empty();
  if (expires && !ExpireArg(ctx, options.expire, options.unit, true, "msetex", &at_ms)) return;
  for (size_t i = 2; i < end && (options.nx || options.xx); i += 2) {
    if ((ctx.db.Find(ctx.args[i]) != nullptr) == options.nx) return ctx.reply.Integer(0);
  }
  for (size_t i = 2; i < end; i += 2) {
    const Object* const kept = options.keep_ttl ? ctx.db.Find(ctx.args[i]) : nullptr;
    SetUntil(ctx, ctx.args[i], ctx.args[i + 1], kept != nullptr ? kept->expire_at_ms() : at_ms);
  }
  ctx.reply.Integer(1);
}

bool FindMsetexKeys(Args args, std::vector<int>* positions) {
  const size_t end = FirstOptionOfMsetex(args);
  for (size_t i = 2; i < end; i += 2) positions->push_back(static_cast<int>(i));
  return end != 0;
}

// The old value goes.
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

constexpr CommandSpec kStringCommands[] = {
    Spec("set", Set, -3, kWrite | kDenyOom | kCheap, {.keys = {1, 1, 1}, .key_specs = kSetKeys},
         {"key value [NX | XX | IFEQ value | IFNE value | IFDEQ digest | IFDNE digest] [GET] [EX "
          "seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | "
          "KEEPTTL]",
          "1.0.0", "O(1)",
          "Stores a string under a key, whatever the key held, with conditions and expiry."},
         {.growth = GrowthOfSet,
          .no_op = {StoresNothing, HasCondition},
          .is_short = SetNeedsNoDigest,
          .events = {'$', "set", EventRule::kSets},
          .effect = effects::Set}),
    Spec("setex", Setex, 4, kWrite | kDenyOom | kCheap, OneKey(kKeyOW | kKeyUpdate),
         {"key seconds value", "2.0.0", "O(1)",
          "Stores a string that expires after a number of seconds."},
         {.growth = GrowthOfSet,
          .events = {'$', "set", EventRule::kSets},
          .effect = effects::Strings}),
    Spec("psetex", Psetex, 4, kWrite | kDenyOom | kCheap, OneKey(kKeyOW | kKeyUpdate),
         {"key milliseconds value", "2.6.0", "O(1)",
          "Stores a string that expires after a number of milliseconds."},
         {.growth = GrowthOfSet,
          .events = {'$', "set", EventRule::kSets},
          .effect = effects::Strings}),
    Spec("setnx", Setnx, 3, kWrite | kDenyOom | kFast, OneKey(kKeyOW | kKeyInsert),
         {"key value", "1.0.0", "O(1)", "Stores a string only if the key is free."},
         {.no_op = {IsThere}, .events = {'$', "set"}}),
    Spec("get", Get, 2, kReadOnly | kFast, kReadsKey,
         {"key", "1.0.0", "O(1)", "Answers the string under a key."}),
    Spec("getset", Getset, 3, kWrite | kDenyOom | kFast, kReadsAndUpdatesKey,
         {"key value", "1.0.0", "O(1)", "Stores a string and answers the one that it replaced."},
         {.growth = GrowthOfSet, .events = {'$', "set"}}),
    Spec("getdel", Getdel, 2, kWrite | kFast, kTakesFromKey,
         {"key", "6.2.0", "O(1)", "Answers the string under a key and deletes the key."},
         {.events = {'g', "", EventRule::kStores}, .effect = effects::Delete}),
    Spec("delifeq", Delifeq, 3, kWrite | kFast, OneKey(kKeyRM | kKeyDelete),
         {"key value", "9.0.0", "O(1)", "Deletes a key if it holds the given string."},
         {.no_op = {WithoutKey<Delifeq>},
          .events = {'g', "", EventRule::kStores},
          .effect = effects::Delete}),
    Spec("delex", Delex, -2, kWrite | kFast, kDeletesFromKey,
         {"key [IFEQ value | IFNE value | IFDEQ digest | IFDNE digest]", "8.4.0",
          "O(1), and O(N) to compare the digest of a string of N bytes",
          "Deletes a key, or only if its string or the string's digest meets a condition."},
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
          "Answers the string under a key and sets or removes the key's time to live."},
         {.events = {'g', "", EventRule::kGetEx}, .effect = effects::Expiry}),
    Spec("mget", Mget, -2, kReadOnly | kFast, AllKeys(kKeyRO | kKeyAccess),
         {"key...", "1.0.0", "O(N) where N is the number of keys",
          "Answers the strings under several keys at one moment."},
         {.tips = "request_policy:multi_shard"}),
    Spec("mset", Mset, -3, kWrite | kDenyOom | kCheap,
         {.keys = {1, -1, 2}, .key_flags = kKeyOW | kKeyUpdate},
         {"(key value)...", "1.0.1", "O(N) where N is the number of keys",
          "Stores several strings at once: all or none."},
         {.tips = "request_policy:multi_shard response_policy:all_succeeded",
          .events = {'$', "set"}}),
    Spec("msetex", Msetex, -4, kWrite | kDenyOom | kCheap | kMovableKeys,
         {.key_specs = kMsetexKeys, .find_keys = FindMsetexKeys},
         {"numkeys (key value)... [NX | XX] [EX seconds | PX milliseconds | EXAT unix-time-seconds "
          "| PXAT unix-time-milliseconds | KEEPTTL]",
          "9.1.0", "O(N) where N is the number of keys",
          "Stores several strings at once, with a condition and one expiry."},
         {.tips = "request_policy:multi_shard response_policy:all_succeeded",
          .events = {'$', "set", EventRule::kSets},
          .effect = effects::Strings}),
    Spec("msetnx", Msetnx, -3, kWrite | kDenyOom | kCheap,
         {.keys = {1, -1, 2}, .key_flags = kKeyOW | kKeyInsert},
         {"(key value)...", "1.0.1", "O(N) where N is the number of keys",
          "Stores several strings at once, only if all of their keys are free."},
         {.events = {'$', "set"}}),
};

}  // namespace

Family StringCommands() { return {Group::kString, kStringCommands}; }

}  // namespace kiwi::commands
