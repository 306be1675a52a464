// Hashes: the commands for the times to live of fields, and the server's own removal of expired fields.
#include <algorithm>
#include <string>
#include <vector>

#include "base/hash.h"
#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "commands/core/expiry_args.h"
#include "commands/core/key_events.h"
#include "commands/core/spec.h"
#include "commands/types/effects.h"
#include "commands/types/field_args.h"
#include "keyspace/slot_states.h"
#include "keyspace/types/hash_value.h"
#include "keyspace/types/live_hash.h"

namespace kiwi::commands {
namespace {

using keyspace::HashWriter;
using keyspace::HasPassed;
using keyspace::kNoExpiry;
using keyspace::LiveHash;
using keyspace::Object;
using keyspace::Type;

// These are the replies for one field.
enum FieldResult : int8_t {
  kFieldMissing = -2,
  kFieldWithoutTime = -1,
  kFieldConditionFailed = 0,
  kFieldChanged = 1,
  kFieldDeleted = 2,
};

// Tells replicas of "head... FIELDS count args...", or of "head... args..." if `count` is 0.
void NoteFields(const Context& ctx, std::vector<std::string> head, size_t count, Args args) {
  if (!WantsEffects(ctx) || args.empty()) return;
  head.insert(head.begin() + 1, std::string(ctx.args[1]));
  if (count != 0) head.insert(head.end(), {"FIELDS", std::to_string(count)});
  head.insert(head.end(), args.begin(), args.end());
  ctx.db.access().cause->effects->push_back(std::move(head));
}

std::string UnixText(const Context& ctx, int64_t at_ms) {
  return std::to_string(ctx.db.access().ToUnixMs(at_ms));
}

// Gives the fields one time, which may be kNoExpiry or have passed. Calls `report` for each field.
void Retime(Context& ctx, Args fields, int64_t at_ms, const ExpireConditions& conditions,
            FunctionRef<void(FieldResult)> report) {
  const bool deletes = HasPassed(at_ms, ctx.now_ms());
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
  if (deletes) {
    ctx.keyspace.CountExpiredFields(changed.size());
    AddKeyEvent(ctx, "hexpired");
    NoteFields(ctx, {"hdel"}, 0, changed);
  } else if (at_ms == kNoExpiry) {
    AddKeyEvent(ctx, "hpersist");
    NoteFields(ctx, {"hpersist"}, changed.size(), changed);
  } else {
    NoteFields(ctx, {"hpexpireat", UnixText(ctx, at_ms)}, changed.size(), changed);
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

// Answers the value of each field and deletes it. Returns the number of deleted fields.
size_t TakeFields(Context& ctx, Args fields) {
  HashWriter hash(ctx.db, ctx.args[1]);
  std::vector<std::string_view> deleted;
  ctx.reply.Array(fields.size());
  for (const std::string_view field : fields) {
    const auto value = hash.Get(field);
    value ? ctx.reply.Bulk(*value) : ctx.reply.Null();
    if (hash.Delete(field)) deleted.push_back(field);
  }
  NoteFields(ctx, {"hdel"}, 0, deleted);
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
  if (options.time && !FieldTimeArg(ctx, *options.time, options.unit, "hgetex", &at_ms)) return;
  if (object == nullptr) return ReplyNulls(ctx, fields.size());
  if (HasPassed(at_ms, ctx.now_ms())) {
    AddKeyEvent(ctx, "hexpired");
    return ctx.keyspace.CountExpiredFields(TakeFields(ctx, fields));
  }
  ctx.reply.Array(fields.size());
  for (const std::string_view field : fields) {
    const auto value = LiveHash(ctx.db, *object).Get(field);
    value ? ctx.reply.Bulk(*value) : ctx.reply.Null();
  }
  if (!options.expiry.empty()) Retime(ctx, fields, at_ms, {}, [](FieldResult) {});
}

// A call can name a large field many times, so all values except the largest must fit the budget.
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
                         std::string_view condition) {
  for (size_t i = 0; i < pairs.size() && !condition.empty(); i += 2) {
    const bool exists = object != nullptr && LiveHash(ctx.db, *object).Get(pairs[i]);
    if (exists != (condition == "fxx")) return false;
  }
  return true;
}

// The fields are set and expire at once, with the events of both.
void SetExpiredFields(Context& ctx, Args pairs) {
  std::vector<std::string_view> fields;
  for (size_t i = 0; i < pairs.size(); i += 2) fields.push_back(pairs[i]);
  HashWriter hash(ctx.db, ctx.args[1]);
  for (const std::string_view field : fields) hash.Set(field, "");
  for (const std::string_view field : fields) hash.Delete(field);
  ctx.keyspace.CountExpiredFields(fields.size());
  AddKeyEvent(ctx, "hexpire hexpired");
  NoteFields(ctx, {"hdel"}, 0, fields);
}

void SetFieldsWithTime(Context& ctx, Args pairs, int64_t at_ms) {
  HashWriter hash(ctx.db, ctx.args[1]);
  for (size_t i = 0; i < pairs.size(); i += 2) hash.Set(pairs[i], pairs[i + 1], at_ms);
  // Servers that lack HSETEX can replicate as long as no field expires.
  if (at_ms == kNoExpiry || !ctx.db.FindNoTouch(ctx.args[1])->has_expiring_fields()) {
    NoteFields(ctx, {"hset"}, 0, pairs);
  } else if (at_ms == keyspace::kKeepExpiry) {
    NoteFields(ctx, {"hsetex", "KEEPTTL"}, pairs.size() / 2, pairs);
  } else {
    AddKeyEvent(ctx, "hexpire");
    NoteFields(ctx, {"hsetex", "PXAT", UnixText(ctx, at_ms)}, pairs.size() / 2, pairs);
  }
}

void Hsetex(Context& ctx) {
  FieldOptions options{.of_hsetex = true};
  const auto parse = [&](Args words) { return options.Parse(words); };
  Args pairs;
  const Object* object = nullptr;
  if (!FieldsWithOptions(ctx, 2, 2, parse, &pairs)) return;
  if (!FindOfType(ctx, ctx.args[1], Type::kHash, &object)) return;
  if (options.key_condition == (object == nullptr ? "xx" : "nx")) return ctx.reply.Integer(0);
  int64_t at_ms = options.expiry == "keepttl" ? keyspace::kKeepExpiry : kNoExpiry;
  if (options.time && !FieldTimeArg(ctx, *options.time, options.unit, "hsetex", &at_ms)) return;
  if (!MeetsFieldCondition(ctx, object, pairs, options.field_condition))
    return ctx.reply.Integer(0);
  if (options.time && at_ms <= ctx.now_ms()) {
    SetExpiredFields(ctx, pairs);
  } else {
    SetFieldsWithTime(ctx, pairs, at_ms);
  }
  ctx.reply.Integer(1);
}

// The leader's expiry cycle proposes this write. The keys may have changed since, or their slots may be leaving.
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

constexpr CommandSpec kHashExpiryCommands[] = {
    Spec("hexpire", Hexpire, -6, kWrite | kFast, kUpdatesKey,
         {"key seconds [NX | XX | GT | LT] FIELDS numfields field...", "9.0.0",
          "O(N) where N is the number of fields", "Sets the time to live of fields in seconds."},
         {.no_op = {WithoutKey<Hexpire>},
          .events = {'h', "hexpire", EventRule::kVaries},
          .effect = effects::AsNoted}),
    Spec("hpexpire", Hpexpire, -6, kWrite | kFast, kUpdatesKey,
         {"key milliseconds [NX | XX | GT | LT] FIELDS numfields field...", "9.0.0",
          "O(N) where N is the number of fields",
          "Sets the time to live of fields in milliseconds."},
         {.no_op = {WithoutKey<Hpexpire>},
          .events = {'h', "hexpire", EventRule::kVaries},
          .effect = effects::AsNoted}),
    Spec("hexpireat", Hexpireat, -6, kWrite | kFast, kUpdatesKey,
         {"key unix-time-seconds [NX | XX | GT | LT] FIELDS numfields field...", "9.0.0",
          "O(N) where N is the number of fields",
          "Sets when fields expire, in seconds of Unix time."},
         {.no_op = {WithoutKey<Hexpireat>},
          .events = {'h', "hexpire", EventRule::kVaries},
          .effect = effects::AsNoted}),
    Spec("hpexpireat", Hpexpireat, -6, kWrite | kFast, kUpdatesKey,
         {"key unix-time-milliseconds [NX | XX | GT | LT] FIELDS numfields field...", "9.0.0",
          "O(N) where N is the number of fields",
          "Sets when fields expire, in milliseconds of Unix time."},
         {.no_op = {WithoutKey<Hpexpireat>},
          .events = {'h', "hexpire", EventRule::kVaries},
          .effect = effects::AsNoted}),
    Spec("httl", Httl, -5, kReadOnly | kFast, kReadsKey,
         {"key FIELDS numfields field...", "9.0.0", "O(N) where N is the number of fields",
          "Answers the time to live of fields in seconds."}),
    Spec("hpttl", Hpttl, -5, kReadOnly | kFast, kReadsKey,
         {"key FIELDS numfields field...", "9.0.0", "O(N) where N is the number of fields",
          "Answers the time to live of fields in milliseconds."}),
    Spec("hexpiretime", Hexpiretime, -5, kReadOnly | kFast, kReadsKey,
         {"key FIELDS numfields field...", "9.0.0", "O(N) where N is the number of fields",
          "Answers when fields expire, in seconds of Unix time."}),
    Spec("hpexpiretime", Hpexpiretime, -5, kReadOnly | kFast, kReadsKey,
         {"key FIELDS numfields field...", "9.0.0", "O(N) where N is the number of fields",
          "Answers when fields expire, in milliseconds of Unix time."}),
    Spec("hpersist", Hpersist, -5, kWrite | kFast, kUpdatesKey,
         {"key FIELDS numfields field...", "9.0.0", "O(N) where N is the number of fields",
          "Removes the time to live of fields."},
         {.no_op = {WithoutKey<Hpersist>},
          .events = {'h', "hpersist", EventRule::kVaries},
          .effect = effects::AsNoted}),
    Spec("hgetex", Hgetex, -5, kWrite | kFast, kReadsAndUpdatesKey,
         {"key [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT "
          "unix-time-milliseconds | PERSIST] FIELDS numfields field...",
          "9.0.0", "O(N) where N is the number of fields",
          "Answers the values of fields, and sets or removes their time to live."},
         {.no_op = {WithoutKey<Hgetex>},
          .events = {'h', "hexpire", EventRule::kVaries},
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
          "Answers the values of fields, and deletes them."},
         {.no_op = {WithoutKey<Hgetdel>}, .events = {'h', "hdel"}, .effect = effects::AsNoted}),
    Spec(kExpireFieldsCommand, RemoveExpiredFields, -2, kWrite | kInternal,
         AllKeys(kKeyRW | kKeyDelete),
         {"", "", "O(N) where N is the number of keys",
          "Deletes a bounded number of fields whose time has come."},
         {.group = Group::kGeneric, .effect = effects::AsNoted}),
};

}  // namespace

Family HashExpiryCommands() { return {Group::kHash, kHashExpiryCommands}; }

}  // namespace kiwi::commands
