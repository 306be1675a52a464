// Hashes: the commands that change one.
#include <string>

#include "base/extended.h"
#include "base/numbers.h"
#include "commands/core/args.h"
#include "commands/core/spec.h"
#include "commands/types/effects.h"
#include "keyspace/types/hash_value.h"

namespace kiwi::commands {
namespace {

using keyspace::HashWriter;
using keyspace::Object;
using keyspace::Type;

bool CheckHash(Context& ctx) {
  const Object* object = nullptr;
  return FindOfType(ctx, ctx.args[1], Type::kHash, &object);
}

// Returns how many fields are new.
int64_t SetFields(Context& ctx) {
  HashWriter hash(ctx.db, ctx.args[1]);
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
      deleted += hash.Delete(field);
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
  if (old && !Extended::Parse(*old, &value)) {
    return ctx.reply.Error("ERR hash value is not a float");
  }
  value = value + increment;
  if (!value.finite()) return ctx.reply.Error(kIncrementNan);
  const std::string text = value.ToString();
  hash.Set(ctx.args[2], text, keyspace::kKeepExpiry);
  ctx.reply.Bulk(text);
}

constexpr CommandSpec kHashCommands[] = {
    Spec("hset", Hset, -4, kWrite | kDenyOom | kFast, kUpdatesKey,
         {"key (field value)...", "2.0.0", "O(1) for each field, O(N) for N of them",
          "Sets fields of a hash and answers how many of them are new."},
         {.events = {'h', "hset"}}),
    Spec("hmset", Hmset, -4, kWrite | kDenyOom | kFast, kUpdatesKey,
         {"key (field value)...", "2.0.0", "O(N) where N is the number of fields",
          "Sets fields of a hash; HSET does the same and says more."},
         {.events = {'h', "hset"}}),
    Spec("hsetnx", Hsetnx, 4, kWrite | kDenyOom | kFast, kInsertsIntoKey,
         {"key field value", "2.0.0", "O(1)", "Sets a field of a hash only if it is missing."},
         {.events = {'h', "hset"}}),
    Spec("hdel", Hdel, -3, kWrite | kFast, kDeletesFromKey,
         {"key field...", "2.0.0", "O(N) where N is the number of fields",
          "Deletes fields of a hash, and the hash with its last field."},
         {.no_op = {WithoutKey<Hdel>}, .events = {'h', "hdel"}}),
    Spec("hincrby", Hincrby, 4, kWrite | kDenyOom | kFast, kReadsAndUpdatesKey,
         {"key field increment", "2.0.0", "O(1)",
          "Adds a number to the integer in a field; a missing field counts as 0."},
         {.events = {'h', "hincrby"}}),
    Spec("hincrbyfloat", Hincrbyfloat, 4, kWrite | kDenyOom | kFast, kReadsAndUpdatesKey,
         {"key field amount", "2.6.0", "O(1)",
          "Adds a decimal fraction to the number in a field; a missing field counts as 0."},
         {.events = {'h', "hincrbyfloat"}, .effect = effects::HincrByFloat}),
};

}  // namespace

Family HashCommands() { return {Group::kHash, kHashCommands}; }

}  // namespace kiwi::commands
