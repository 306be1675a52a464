// The hash commands, and the internal write that removes expired fields.
#include "base/hash.h"

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <initializer_list>
#include <limits>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/extended.h"
#include "base/function_ref.h"
#include "base/numbers.h"
#include "base/random.h"
#include "base/thresholds.h"
#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "commands/core/deferred_reply.h"
#include "commands/core/expiry_args.h"
#include "commands/core/key_events.h"
#include "commands/core/scan_options.h"
#include "commands/core/spec.h"
#include "commands/core/working_memory.h"
#include "commands/types/collection.h"
#include "commands/types/effects.h"
#include "keyspace/slot_states.h"
#include "keyspace/types/hash_value.h"
#include "keyspace/types/value_cursor.h"

namespace kiwi::commands {
namespace {

using keyspace::HashCursor;
using keyspace::HashField;
using keyspace::HashImage;
using keyspace::HashReader;
using keyspace::HashWriter;
using keyspace::HasPassed;
using keyspace::kNoExpiry;
using keyspace::LiveFields;
using keyspace::LiveHash;
using keyspace::Object;
using keyspace::Type;
using resp::ReplyWriter;

// --- writes ---

bool CheckHash(Context& ctx) {
  const Object* object = nullptr;
  return FindOfType(ctx, ctx.args[1], Type::kHash, &object);
}

// Sets the field-value pairs of HSET, and returns the number of new fields.
int64_t SetFields(Context& ctx) {
  HashWriter hash(ctx.db, ctx.args[1]);
  ReportFields(ctx, ctx.args.subspan(2), 2);
  int64_t added = 0;
  for (size_t i = 2; i + 1 < ctx.args.size(); i += 2) {
    added += hash.Set(ctx.args[i], ctx.args[i + 1]);
  }
  return added;
}

void Hset(Context& ctx) {
  if (ctx.args.size() % 2 == 1) return ReplyArityError(ctx, "hset");
  if (CheckHash(ctx)) ctx.reply.Integer(SetFields(ctx));
}

void Hmset(Context& ctx) {
  if (ctx.args.size() % 2 == 1) return ReplyArityError(ctx, "hmset");
  if (!CheckHash(ctx)) return;
  SetFields(ctx);
  ctx.reply.Ok();
}

void Hsetnx(Context& ctx) {
  if (!CheckHash(ctx)) return;
  HashWriter hash(ctx.db, ctx.args[1]);
  const bool missing = !hash.Get(ctx.args[2]);
  ReportFields(ctx, ctx.args.subspan(2, 1));
  if (missing) hash.Set(ctx.args[2], ctx.args[3]);
  ctx.reply.Integer(missing);
}

void Hdel(Context& ctx) {
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kHash, &object)) return;
  int64_t deleted = 0;
  if (object != nullptr) {
    HashWriter hash(ctx.db, ctx.args[1]);
    for (const std::string_view field : ctx.args.subspan(2)) {
      if (!hash.Delete(field)) continue;
      ++deleted;
      ReportFields(ctx, {&field, 1});
      if (hash.size() == 0) break;
    }
  }
  ctx.reply.Integer(deleted);
}

void Hincrby(Context& ctx) {
  int64_t increment = 0;
  if (!IntArg(ctx, ctx.args[3], &increment) || !CheckHash(ctx)) return;
  HashWriter hash(ctx.db, ctx.args[1]);
  int64_t value = 0;
  const auto old = hash.Get(ctx.args[2]);
  if (old && !ParseInt64(*old, &value)) return ctx.reply.Error("ERR hash value is not an integer");
  if (__builtin_add_overflow(value, increment, &value)) {
    return ctx.reply.Error(kIncrementOverflow);
  }
  char digits[kMaxInt64Chars];
  const char* end = FormatInt64(digits, value);
  hash.Set(ctx.args[2], {digits, static_cast<size_t>(end - digits)}, keyspace::kKeepExpiry);
  ReportFields(ctx, ctx.args.subspan(2, 1));
  ctx.reply.Integer(value);
}

void Hincrbyfloat(Context& ctx) {
  Extended increment;
  if (!Extended::Parse(ctx.args[3], &increment)) return ctx.reply.Error(kNotFloat);
  if (!increment.finite()) return ctx.reply.Error("ERR value is NaN or Infinity");
  if (!CheckHash(ctx)) return;
  HashWriter hash(ctx.db, ctx.args[1]);
  Extended value;
  const auto old = hash.Get(ctx.args[2]);
  if (old && !Extended::Parse(SpendOnFloat(ctx.budget, *old), &value)) {
    return ctx.reply.Error("ERR hash value is not a float");
  }
  value = value + increment;
  if (!value.finite()) return ctx.reply.Error(kIncrementNan);
  const std::string text = SpendOnFloat(ctx.budget, value.ToString());
  hash.Set(ctx.args[2], text, keyspace::kKeepExpiry);
  ReportFields(ctx, ctx.args.subspan(2, 1));
  ctx.reply.Bulk(text);
}

// Sends replicas the resulting value instead of HINCRBYFLOAT, because a replica's floating-point
// arithmetic may differ from Kiwi's.
void EffectOfHincrbyfloat(const AppliedCommand& done, EffectWriter& out) {
  const std::string_view field = done.args()[2];
  const LiveHash hash(done.db, *done.object());
  const auto value = hash.Get(field);
  if (!value) return;
  if (hash.GetExpiry(field) == kNoExpiry) return out.Add({"hset", done.key(), field, *value});
  out.Add({"hsetex", done.key(), "KEEPTTL", "FIELDS", "1", field, *value});
}

// --- reads ---

bool FindHash(Context& ctx, const Object** object) {
  return FindOfType(ctx, ctx.args[1], Type::kHash, object);
}

void Hget(Context& ctx) {
  const Object* object = nullptr;
  if (!FindHash(ctx, &object)) return;
  if (object == nullptr) return ctx.reply.Null();
  CopyBudget budget(ctx);
  if (!ReplyField(ctx, *object, ctx.args[2], budget)) return;
}

void Hmget(Context& ctx) {
  const Object* object = nullptr;
  if (!FindHash(ctx, &object)) return;
  ReplyBound bound(ctx);
  CopyBudget budget(ctx);
  ctx.reply.Array(ctx.args.size() - 2);
  for (const std::string_view field : ctx.args.subspan(2)) {
    if (object == nullptr) {
      ctx.reply.Null();
    } else if (!ReplyField(ctx, *object, field, budget)) {
      return;
    }
    if (bound.Exceeded()) return;
  }
}

// As in Valkey and Redis, HLEN counts expired fields until they are removed.
void Hlen(Context& ctx) {
  const Object* object = nullptr;
  if (!FindHash(ctx, &object)) return;
  ctx.reply.Integer(object ? static_cast<int64_t>(HashReader(*object).size()) : 0);
}

void Hstrlen(Context& ctx) {
  const Object* object = nullptr;
  if (!FindHash(ctx, &object)) return;
  const auto value = object ? LiveHash(ctx.db, *object).Get(ctx.args[2]) : std::nullopt;
  ctx.reply.Integer(value ? static_cast<int64_t>(value->size()) : 0);
}

void Hexists(Context& ctx) {
  const Object* object = nullptr;
  if (!FindHash(ctx, &object)) return;
  ctx.reply.Integer(object && LiveHash(ctx.db, *object).Get(ctx.args[2]));
}

// Charges the enclosing transaction or script for the expired fields that a read has to skip,
// counting at most `count_max` of them.
void PayForExpired(Context& ctx, const Object& object, size_t count_max = SIZE_MAX) {
  if (ctx.budget == nullptr) return;
  const size_t expired = LiveHash(ctx.db, object).CountExpired(count_max);
  Spend(ctx.budget, {.work = static_cast<int64_t>(expired) * kElementWork});
}

void ReplyAll(Context& ctx, bool fields, bool values) {
  const Object* object = nullptr;
  if (!FindHash(ctx, &object)) return;
  if (object == nullptr) return fields && values ? ctx.reply.Map(0) : ctx.reply.Array(0);
  const auto write = [fields, values](ReplyWriter& reply, auto& hash) {
    fields&& values ? reply.Map(hash.size()) : reply.Array(hash.size());
    hash.ForEach([&](HashField pair) {
      if (fields) reply.Bulk(pair.field);
      if (values) reply.Bulk(pair.value);
    });
    return true;
  };
  if (IsLargeHash(ctx, *object)) {
    if (!ctx.deferred->Accepts()) return;
    const auto cursor = std::make_shared<HashCursor>(ctx.db, *object);
    return ctx.deferred->Add(ctx.reply, object->memory_bytes(),
                             [cursor, write](ReplyWriter& reply) { return write(reply, *cursor); });
  }
  PayForExpired(ctx, *object);
  const LiveFields hash(ctx.db, *object);
  write(ctx.reply, hash);
}

void Hkeys(Context& ctx) { ReplyAll(ctx, true, false); }
void Hvals(Context& ctx) { ReplyAll(ctx, false, true); }
void Hgetall(Context& ctx) { ReplyAll(ctx, true, true); }

// Calls pick(reply, fields) to reply with `count` random fields. If that would be slow, the call is
// deferred until the stripe locks are released.
template <typename Pick>
void PickFields(Context& ctx, const Object& object, int64_t count, Pick pick) {
  const bool is_slow = AreManyPicks(ctx, object, HashReader(object).size(), count) ||
                       LiveHash(ctx.db, object).CountExpired(kMaxStepsAtOnce) == kMaxStepsAtOnce;
  if (ctx.deferred == nullptr || !is_slow) {
    PayForExpired(ctx, object);
    return pick(ctx.reply, LiveFields(ctx.db, object));
  }
  if (!ctx.deferred->Accepts()) return;
  const auto cursor = std::make_shared<HashCursor>(ctx.db, object);
  ctx.deferred->Add(ctx.reply, 0, [cursor, pick](ReplyWriter& reply) {
    WorkingMemory memory;
    if (memory.AddOrReply(cursor->size() * kPickBytesPerElement, reply))
      pick(reply, HashImage(*cursor));
    return true;
  });
}

void HrandfieldOne(Context& ctx) {
  const Object* object = nullptr;
  if (!FindHash(ctx, &object)) return;
  if (object == nullptr) return ctx.reply.Null();
  PickFields(ctx, *object, -1, [seed = ctx.seed](ReplyWriter& reply, const auto& hash) {
    reply.Bulk(hash.At(Random(seed).Below(hash.size())).field);
  });
}

void Hrandfield(Context& ctx) {
  if (ctx.args.size() == 2) return HrandfieldOne(ctx);
  ArgParser parser(ctx.args, 2);
  const auto [count, with_values] = ParseRandomPicks(parser, "withvalues");
  if (!parser.Check(ctx)) return;
  const Object* object = nullptr;
  if (!FindHash(ctx, &object)) return;
  if (object == nullptr || count == 0) return ctx.reply.Array(0);
  PickFields(
      ctx, *object, count,
      [picks = count, values = with_values, seed = ctx.seed](ReplyWriter& reply, const auto& hash) {
        FieldPicker(reply, hash, seed, values).Pick(picks);
      });
}

void Hscan(Context& ctx) {
  ScanOptions options;
  if (!ParseCursor(ctx, ctx.args[2], &options.cursor)) return;
  const Object* object = nullptr;
  if (!FindHash(ctx, &object)) return;
  if (object == nullptr) return ReplyScan(ctx, 0, {});
  if (!ParseScanOptions(ctx, 3, Scanned::kHash, &options)) return;
  PayForExpired(ctx, *object, options.count);
  ScanFields(ctx, *object, options);
}

// --- arguments of the form "FIELDS numfields field..." ---

constexpr std::string_view kWrongFieldCount =
    "ERR numfields should be greater than 0 and match the provided number of fields";

// Parses one group of consecutive options. Returns an error message, or an empty string on success.
using OptionParser = FunctionRef<std::string(Args options)>;

// The options of HSETEX or HGETEX.
struct FieldOptions {
  // Adds `options` to any that were parsed before. Returns an error message, or an empty string on
  // success.
  [[nodiscard]] std::string Parse(Args options);

  bool of_hsetex = false;
  std::optional<bool> key_must_exist = {};     // NX, XX
  std::optional<bool> fields_must_exist = {};  // FNX, FXX
  ExpiryOption expiry = {};
};

std::string FieldOptions::Parse(Args options) {
  static constexpr Keyword<bool> kKeyConditions[] = {{"nx", false}, {"xx", true}};
  static constexpr Keyword<bool> kFieldConditions[] = {{"fnx", false}, {"fxx", true}};
  ArgParser parser(options, 0);
  while (parser.More()) {
    if (expiry.Eat(parser, of_hsetex ? "keepttl" : "persist")) continue;
    parser.Require(of_hsetex && (parser.EatExclusive(kKeyConditions, &key_must_exist) ||
                                 parser.EatExclusive(kFieldConditions, &fields_must_exist)));
  }
  return parser.error();
}

// Parses the options starting at args[begin], followed by "FIELDS numfields field...". As in Redis
// 8, options may also follow the fields. Each field takes `width` arguments, and *fields is set to
// all of these arguments.
bool FieldsWithOptions(Context& ctx, size_t begin, size_t width, OptionParser parse, Args* fields) {
  ArgParser parser(ctx.args, begin);
  size_t options = 0;
  for (; !parser.done() && !parser.Eat("fields", 1); ++options) parser.Next();
  parser.Require(!parser.done(), kWrongFieldCount);
  parser.Fail(parse(ctx.args.subspan(begin, options)));
  const int64_t count = parser.Int();
  parser.Require(count > 0 && std::cmp_less_equal(count, parser.rest().size() / width),
                 kWrongFieldCount);
  *fields = parser.Take(static_cast<size_t>(count) * width);
  // Report a bad option after the fields as a wrong numfields, because Valkey treats it as an extra
  // field.
  parser.Require(parse(parser.rest()).empty(), kWrongFieldCount);
  return parser.Check(ctx);
}

// Parses "FIELDS numfields field..." for a command that has no options. Fails with `count_error` if
// numfields does not match the number of fields.
bool FieldsArg(Context& ctx, std::string_view count_error, Args* fields) {
  ArgParser parser(ctx.args, 2);
  parser.Require(parser.Eat("fields"));
  const int64_t count = parser.Int();
  *fields = parser.rest();
  parser.Require(std::cmp_equal(count, fields->size()), count_error);
  return parser.Check(ctx);
}

// Parses the expiry time of a hash field. Works like ExpireArg with `positive_only`, except that 0
// is accepted too.
bool FieldTimeArg(Context& ctx, std::string_view text, ExpireUnit unit, std::string_view name,
                  int64_t* at_ms) {
  return ExpireArg(ctx, text, unit, /*positive_only=*/text != "0", name, at_ms);
}

bool FieldTimeArg(Context& ctx, const ExpiryOption& expiry, std::string_view name, int64_t* at_ms) {
  return !expiry.unit || FieldTimeArg(ctx, expiry.time, *expiry.unit, name, at_ms);
}

// --- expiry of fields ---

// The reply for one field.
enum FieldResult : int8_t {
  kFieldMissing = -2,
  kFieldWithoutTime = -1,
  kFieldConditionFailed = 0,
  kFieldChanged = 1,
  kFieldDeleted = 2,
};

// Records a command for Redis replicas (see NoteEffect): "command key options... FIELDS count
// args...", or just "command key args..." if `count` is 0.
void NoteFields(const Context& ctx, std::string_view command,
                std::initializer_list<std::string_view> options, size_t count, Args args) {
  if (!WantsEffects(ctx) || args.empty()) return;
  NoteEffect(ctx, command, ctx.args[1]);
  ExtendEffect(ctx, {options.begin(), options.size()});
  const std::string number = std::to_string(count);
  const std::string_view header[] = {"FIELDS", number};
  if (count != 0) ExtendEffect(ctx, header);
  ExtendEffect(ctx, args);
}

std::string UnixText(const Context& ctx, int64_t at_ms) {
  return std::to_string(ctx.db.access().ToUnixMs(at_ms));
}

// Sets the expiry of the fields to `at_ms`, which may be kNoExpiry or in the past. Calls `report`
// with the result for each field.
void Retime(Context& ctx, Args fields, int64_t at_ms, const ExpireConditions& conditions,
            FunctionRef<void(FieldResult)> report) {
  const bool deletes = HasPassed(at_ms, ctx.db.access().expiry_ms());
  HashWriter hash(ctx.db, ctx.args[1]);
  std::vector<std::string_view> changed;
  for (const std::string_view field : fields) {
    const std::optional<int64_t> old_ms = hash.GetExpiry(field);
    if (!old_ms) {
      report(kFieldMissing);
    } else if (*old_ms == kNoExpiry && at_ms == kNoExpiry) {
      report(kFieldWithoutTime);
    } else if (!conditions.Allow(*old_ms, at_ms)) {
      report(kFieldConditionFailed);
    } else {
      deletes ? void(hash.Delete(field)) : hash.SetExpiry(field, at_ms);
      changed.push_back(field);
      report(deletes ? kFieldDeleted : kFieldChanged);
    }
  }
  ReportFields(ctx, changed);
  if (deletes) {
    ctx.keyspace.CountExpiredFields(changed.size());
    ReportEvents(ctx, {'h', "hexpired"});
    NoteFields(ctx, "hdel", {}, 0, changed);
  } else if (at_ms == kNoExpiry) {
    ReportEvents(ctx, {'h', "hpersist"});
    NoteFields(ctx, "hpersist", {}, changed.size(), changed);
  } else {
    ReportEvents(ctx, {'h', "hexpire"});
    NoteFields(ctx, "hpexpireat", {UnixText(ctx, at_ms)}, changed.size(), changed);
  }
}

void RetimeAndReply(Context& ctx, Args fields, int64_t at_ms, const ExpireConditions& conditions) {
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kHash, &object)) return;
  ctx.reply.Array(fields.size());
  if (object != nullptr) {
    return Retime(ctx, fields, at_ms, conditions,
                  [&](FieldResult result) { ctx.reply.Integer(result); });
  }
  for (size_t i = 0; i < fields.size(); ++i) ctx.reply.Integer(kFieldMissing);
}

void ExpireFields(Context& ctx, ExpireUnit unit, std::string_view name) {
  ExpireConditions conditions;
  const auto parse = [&](Args options) { return conditions.Parse(options); };
  Args fields;
  int64_t at_ms = 0;
  if (!FieldsWithOptions(ctx, 3, 1, parse, &fields)) return;
  if (!FieldTimeArg(ctx, ctx.args[2], unit, name, &at_ms)) return;
  RetimeAndReply(ctx, fields, at_ms, conditions);
}

void Hexpire(Context& ctx) { ExpireFields(ctx, {.seconds = true, .relative = true}, "hexpire"); }
void Hpexpire(Context& ctx) { ExpireFields(ctx, {.relative = true}, "hpexpire"); }
void Hexpireat(Context& ctx) { ExpireFields(ctx, {.seconds = true}, "hexpireat"); }
void Hpexpireat(Context& ctx) { ExpireFields(ctx, {}, "hpexpireat"); }

void Hpersist(Context& ctx) {
  Args fields;
  if (FieldsArg(ctx, kWrongFieldCount, &fields)) RetimeAndReply(ctx, fields, kNoExpiry, {});
}

void ReplyFieldTimes(Context& ctx, ExpireUnit unit) {
  Args fields;
  const Object* object = nullptr;
  if (!FieldsArg(ctx, kSyntaxError, &fields)) return;
  if (!FindOfType(ctx, ctx.args[1], Type::kHash, &object)) return;
  ctx.reply.Array(fields.size());
  for (const std::string_view field : fields) {
    const auto at_ms = object ? LiveHash(ctx.db, *object).GetExpiry(field) : std::nullopt;
    at_ms ? ReplyExpiry(ctx, *at_ms, unit) : ctx.reply.Integer(kFieldMissing);
  }
}

void Httl(Context& ctx) { ReplyFieldTimes(ctx, {.seconds = true, .relative = true}); }
void Hpttl(Context& ctx) { ReplyFieldTimes(ctx, {.relative = true}); }
void Hexpiretime(Context& ctx) { ReplyFieldTimes(ctx, {.seconds = true}); }
void Hpexpiretime(Context& ctx) { ReplyFieldTimes(ctx, {}); }

void ReplyNulls(Context& ctx, size_t count) {
  ctx.reply.Array(count);
  for (size_t i = 0; i < count; ++i) ctx.reply.Null();
}

// Replies with the value of each field, and deletes the field. Returns the number of fields
// deleted.
size_t TakeFields(Context& ctx, Args fields) {
  HashWriter hash(ctx.db, ctx.args[1]);
  std::vector<std::string_view> deleted;
  ctx.reply.Array(fields.size());
  for (const std::string_view field : fields) {
    const auto value = hash.Get(field);
    value ? ctx.reply.Bulk(*value) : ctx.reply.Null();
    if (hash.Delete(field)) deleted.push_back(field);
  }
  ReportFields(ctx, deleted);
  NoteFields(ctx, "hdel", {}, 0, deleted);
  return deleted.size();
}

void Hgetdel(Context& ctx) {
  Args fields;
  const Object* object = nullptr;
  if (!FieldsArg(ctx, kWrongFieldCount, &fields)) return;
  if (!FindOfType(ctx, ctx.args[1], Type::kHash, &object)) return;
  object == nullptr ? ReplyNulls(ctx, fields.size()) : void(TakeFields(ctx, fields));
}

void Hgetex(Context& ctx) {
  FieldOptions options;
  const auto parse = [&](Args words) { return options.Parse(words); };
  Args fields;
  const Object* object = nullptr;
  int64_t at_ms = kNoExpiry;
  if (!FieldsWithOptions(ctx, 2, 1, parse, &fields)) return;
  if (!FindOfType(ctx, ctx.args[1], Type::kHash, &object)) return;
  if (!FieldTimeArg(ctx, options.expiry, "hgetex", &at_ms)) return;
  if (object == nullptr) return ReplyNulls(ctx, fields.size());
  if (HasPassed(at_ms, ctx.db.access().expiry_ms())) {
    ReportEvents(ctx, {'h', "hexpired"});
    return ctx.keyspace.CountExpiredFields(TakeFields(ctx, fields));
  }
  ctx.reply.Array(fields.size());
  for (const std::string_view field : fields) {
    const auto value = LiveHash(ctx.db, *object).Get(field);
    value ? ctx.reply.Bulk(*value) : ctx.reply.Null();
  }
  if (options.expiry.unit || options.expiry.has_keyword) {
    Retime(ctx, fields, at_ms, {}, [](FieldResult) {});
  }
}

// Returns the cost of copying all requested values except the largest. This cost can far exceed the
// size of the hash, because a call can name a large field many times.
Cost ExcessOfHgetex(const Command&, Args args, const keyspace::Db& db) {
  const Object* const object = db.FindNoTouch(args[1]);
  if (object == nullptr || object->type() != Type::kHash) return {};
  size_t total = 0;
  size_t largest = 0;
  for (const std::string_view field : args.subspan(4)) {
    const size_t bytes = keyspace::HashReader(*object).Get(field).value_or("").size();
    total += bytes;
    largest = std::max(largest, bytes);
  }
  return {.work = CopyWork(total - largest), .growth = static_cast<int64_t>(total - largest)};
}

bool MeetsFieldCondition(const Context& ctx, const Object* object, Args pairs,
                         std::optional<bool> must_exist) {
  for (size_t i = 0; i < pairs.size() && must_exist; i += 2) {
    const bool exists = object != nullptr && LiveHash(ctx.db, *object).Get(pairs[i]);
    if (exists != *must_exist) return false;
  }
  return true;
}

// Handles HSETEX with an expiry in the past: sets the fields and immediately deletes them, so that
// keyspace events are raised for both steps.
void SetExpiredFields(Context& ctx, Args pairs) {
  std::vector<std::string_view> fields;
  for (size_t i = 0; i < pairs.size(); i += 2) fields.push_back(pairs[i]);
  HashWriter hash(ctx.db, ctx.args[1]);
  for (const std::string_view field : fields) hash.Set(field, "");
  for (const std::string_view field : fields) hash.Delete(field);
  ctx.keyspace.CountExpiredFields(fields.size());
  ReportEvents(ctx, {'h', "hexpire"}, {'h', "hexpired"});
  NoteFields(ctx, "hdel", {}, 0, fields);
}

void SetFieldsWithTime(Context& ctx, Args pairs, int64_t at_ms) {
  HashWriter hash(ctx.db, ctx.args[1]);
  for (size_t i = 0; i < pairs.size(); i += 2) hash.Set(pairs[i], pairs[i + 1], at_ms);
  // Send replicas a plain HSET unless an expiry is involved, because older replicas do not support
  // HSETEX.
  if (at_ms == kNoExpiry || !ctx.db.FindNoTouch(ctx.args[1])->has_expiring_fields()) {
    NoteFields(ctx, "hset", {}, 0, pairs);
  } else if (at_ms == keyspace::kKeepExpiry) {
    NoteFields(ctx, "hsetex", {"KEEPTTL"}, pairs.size() / 2, pairs);
  } else {
    ReportEvents(ctx, {'h', "hexpire"});
    NoteFields(ctx, "hsetex", {"PXAT", UnixText(ctx, at_ms)}, pairs.size() / 2, pairs);
  }
}

void Hsetex(Context& ctx) {
  FieldOptions options{.of_hsetex = true};
  const auto parse = [&](Args words) { return options.Parse(words); };
  Args pairs;
  const Object* object = nullptr;
  if (!FieldsWithOptions(ctx, 2, 2, parse, &pairs)) return;
  if (!FindOfType(ctx, ctx.args[1], Type::kHash, &object)) return;
  if (options.key_must_exist == (object == nullptr)) return ctx.reply.Integer(0);
  int64_t at_ms = options.expiry.has_keyword ? keyspace::kKeepExpiry : kNoExpiry;
  if (!FieldTimeArg(ctx, options.expiry, "hsetex", &at_ms)) return;
  if (!MeetsFieldCondition(ctx, object, pairs, options.fields_must_exist))
    return ctx.reply.Integer(0);
  ReportFields(ctx, pairs, 2);
  if (options.expiry.unit && at_ms <= ctx.db.access().expiry_ms()) {
    SetExpiredFields(ctx, pairs);
  } else {
    SetFieldsWithTime(ctx, pairs, at_ms);
  }
  ctx.reply.Integer(1);
}

// Implements kExpireFieldsCommand, which the leader's expiry cycle proposes. Each key is checked
// again here: since the proposal, the key may have changed, or its slot may have started moving to
// another shard.
void RemoveExpiredFields(Context& ctx) {
  size_t left = kExpiredFieldsMax;
  for (const std::string_view key : ctx.args.subspan(1)) {
    if (!ctx.keyspace.slots().serves(KeySlot(key))) continue;
    const Object* const object = ctx.db.FindNoTouch(key);
    if (object == nullptr || !object->has_expiring_fields()) continue;
    left -= HashWriter(ctx.db, key).RemoveExpired(left);
  }
  ctx.reply.Integer(static_cast<int64_t>(kExpiredFieldsMax - left));
}

constexpr CommandSpec kHashCommands[] = {
    Spec("hset", Hset, -4, kWrite | kDenyOom | kFast, kUpdatesKey,
         {"key (field value)...", "2.0.0", "O(1) for each field, O(N) for N of them",
          "Sets fields of a hash, and returns how many of them are new."},
         {.events = {'h', "hset"}}),
    Spec("hmset", Hmset, -4, kWrite | kDenyOom | kFast, kUpdatesKey,
         {"key (field value)...", "2.0.0", "O(N) where N is the number of fields",
          "Sets fields of a hash, like HSET, but replies with OK."},
         {.events = {'h', "hset"}}),
    Spec("hsetnx", Hsetnx, 4, kWrite | kDenyOom | kFast, kInsertsIntoKey,
         {"key field value", "2.0.0", "O(1)", "Sets a field of a hash only if it is missing."},
         {.events = {'h', "hset"}}),
    Spec("hdel", Hdel, -3, kWrite | kFast, kDeletesFromKey,
         {"key field...", "2.0.0", "O(N) where N is the number of fields",
          "Deletes fields of a hash, and the hash itself once it is empty."},
         {.no_op = {WithoutKey<Hdel>}, .events = {'h', "hdel"}}),
    Spec("hincrby", Hincrby, 4, kWrite | kDenyOom | kFast, kReadsAndUpdatesKey,
         {"key field increment", "2.0.0", "O(1)",
          "Adds a number to the integer in a field; a missing field counts as 0."},
         {.events = {'h', "hincrby"}}),
    Spec("hincrbyfloat", Hincrbyfloat, 4, kWrite | kDenyOom | kFast, kReadsAndUpdatesKey,
         {"key field amount", "2.6.0", "O(1)",
          "Adds a floating-point number to a field; a missing field counts as 0."},
         {.events = {'h', "hincrbyfloat"}, .effect = EffectOfHincrbyfloat}),
    Spec("hget", Hget, 3, kReadOnly | kFast, kReadsKey,
         {"key field", "2.0.0", "O(1)", "Returns the value of one hash field."}),
    Spec("hmget", Hmget, -3, kReadOnly | kFast, kReadsKey,
         {"key field...", "2.0.0", "O(N) where N is the number of fields",
          "Returns the values of several fields of a hash."}),
    Spec("hlen", Hlen, 2, kReadOnly | kFast, kInspectsKey,
         {"key", "2.0.0", "O(1)", "Returns how many fields a hash has."}),
    Spec("hstrlen", Hstrlen, 3, kReadOnly | kFast, kInspectsKey,
         {"key field", "3.2.0", "O(1)", "Returns the length of a hash field's value in bytes."}),
    Spec("hexists", Hexists, 3, kReadOnly | kFast, kInspectsKey,
         {"key field", "2.0.0", "O(1)", "Checks whether a hash has a field."}),
    Spec("hkeys", Hkeys, 2, kReadOnly, kReadsKey,
         {"key", "2.0.0", "O(N) where N is the number of fields",
          "Returns all field names of a hash."},
         {.tips = "nondeterministic_output_order", .cost = NoCost}),
    Spec("hvals", Hvals, 2, kReadOnly, kReadsKey,
         {"key", "2.0.0", "O(N) where N is the number of fields", "Returns all values of a hash."},
         {.tips = "nondeterministic_output_order", .cost = NoCost}),
    Spec("hgetall", Hgetall, 2, kReadOnly, kReadsKey,
         {"key", "2.0.0", "O(N) where N is the number of fields",
          "Returns all fields of a hash with their values."},
         {.tips = "nondeterministic_output_order", .cost = NoCost}),
    Spec("hrandfield", Hrandfield, -2, kReadOnly, kReadsKey,
         {"key [count [WITHVALUES]]", "6.2.0", "O(N) where N is the number of fields asked for",
          "Returns random fields of a hash, with or without repetition."},
         {.tips = "nondeterministic_output", .cost = NoCost}),
    Spec("hscan", Hscan, -3, kReadOnly, kReadsKey,
         {"key cursor [MATCH pattern] [COUNT count] [NOVALUES]", "2.8.0",
          "O(1) for every call, O(N) for a walk over N fields",
          "Returns the next fields and values in a scan of a hash."},
         {.tips = "nondeterministic_output", .cost = NoCost}),
    Spec("hexpire", Hexpire, -6, kWrite | kFast, kUpdatesKey,
         {"key seconds [NX | XX | GT | LT] FIELDS numfields field...", "9.0.0",
          "O(N) where N is the number of fields", "Sets the time to live of fields in seconds."},
         {.no_op = {WithoutKey<Hexpire>}, .events = {'h'}, .effect = effects::AsNoted}),
    Spec("hpexpire", Hpexpire, -6, kWrite | kFast, kUpdatesKey,
         {"key milliseconds [NX | XX | GT | LT] FIELDS numfields field...", "9.0.0",
          "O(N) where N is the number of fields",
          "Sets the time to live of fields in milliseconds."},
         {.no_op = {WithoutKey<Hpexpire>}, .events = {'h'}, .effect = effects::AsNoted}),
    Spec("hexpireat", Hexpireat, -6, kWrite | kFast, kUpdatesKey,
         {"key unix-time-seconds [NX | XX | GT | LT] FIELDS numfields field...", "9.0.0",
          "O(N) where N is the number of fields",
          "Sets when fields expire, in seconds of Unix time."},
         {.no_op = {WithoutKey<Hexpireat>}, .events = {'h'}, .effect = effects::AsNoted}),
    Spec("hpexpireat", Hpexpireat, -6, kWrite | kFast, kUpdatesKey,
         {"key unix-time-milliseconds [NX | XX | GT | LT] FIELDS numfields field...", "9.0.0",
          "O(N) where N is the number of fields",
          "Sets when fields expire, in milliseconds of Unix time."},
         {.no_op = {WithoutKey<Hpexpireat>}, .events = {'h'}, .effect = effects::AsNoted}),
    Spec("httl", Httl, -5, kReadOnly | kFast, kReadsKey,
         {"key FIELDS numfields field...", "9.0.0", "O(N) where N is the number of fields",
          "Returns the time to live of fields in seconds."}),
    Spec("hpttl", Hpttl, -5, kReadOnly | kFast, kReadsKey,
         {"key FIELDS numfields field...", "9.0.0", "O(N) where N is the number of fields",
          "Returns the time to live of fields in milliseconds."}),
    Spec("hexpiretime", Hexpiretime, -5, kReadOnly | kFast, kReadsKey,
         {"key FIELDS numfields field...", "9.0.0", "O(N) where N is the number of fields",
          "Returns when fields expire, in seconds of Unix time."}),
    Spec("hpexpiretime", Hpexpiretime, -5, kReadOnly | kFast, kReadsKey,
         {"key FIELDS numfields field...", "9.0.0", "O(N) where N is the number of fields",
          "Returns when fields expire, in milliseconds of Unix time."}),
    Spec("hpersist", Hpersist, -5, kWrite | kFast, kUpdatesKey,
         {"key FIELDS numfields field...", "9.0.0", "O(N) where N is the number of fields",
          "Removes the time to live of fields."},
         {.no_op = {WithoutKey<Hpersist>}, .events = {'h'}, .effect = effects::AsNoted}),
    Spec("hgetex", Hgetex, -5, kWrite | kFast, kReadsAndUpdatesKey,
         {"key [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT "
          "unix-time-milliseconds | PERSIST] FIELDS numfields field...",
          "9.0.0", "O(N) where N is the number of fields",
          "Returns the values of fields, and sets or removes their time to live."},
         {.no_op = {WithoutKey<Hgetex>},
          .events = {'h'},
          .effect = effects::AsNoted,
          .excess = ExcessOfHgetex}),
    Spec("hsetex", Hsetex, -6, kWrite | kDenyOom | kFast, kInsertsIntoKey,
         {"key [NX | XX] [FNX | FXX] [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT "
          "unix-time-milliseconds | KEEPTTL] FIELDS numfields (field value)...",
          "9.0.0", "O(N) where N is the number of fields",
          "Sets fields of a hash together with their time to live."},
         {.events = {'h', "hset"}, .effect = effects::AsNoted}),
    Spec("hgetdel", Hgetdel, -5, kWrite | kFast, kTakesFromKey,
         {"key FIELDS numfields field...", "9.1.0", "O(N) where N is the number of fields",
          "Returns the values of fields, and deletes them."},
         {.no_op = {WithoutKey<Hgetdel>}, .events = {'h', "hdel"}, .effect = effects::AsNoted}),
    Spec(kExpireFieldsCommand, RemoveExpiredFields, -2, kWrite | kInternal,
         AllKeys(kKeyRW | kKeyDelete),
         {"", "", "O(N) where N is the number of keys",
          "Deletes a bounded number of fields whose time has come."},
         {.group = Group::kGeneric, .effect = effects::AsNoted}),
};

}  // namespace

Family HashCommands() { return {Group::kHash, kHashCommands}; }

}  // namespace kiwi::commands
