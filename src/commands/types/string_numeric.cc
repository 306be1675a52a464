// Strings as numbers: INCR and its relatives.
#include <limits>
#include <string>

#include "base/extended.h"
#include "base/numbers.h"
#include "commands/core/args.h"
#include "commands/core/spec.h"
#include "commands/types/effects.h"
#include "keyspace/types/string_value.h"

namespace kiwi::commands {
namespace {

using keyspace::kNoExpiry;
using keyspace::Object;
using keyspace::StringScratch;
using keyspace::Type;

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
  if (decrement == std::numeric_limits<int64_t>::min()) {  // has no negative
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
    if (!Extended::Parse(StringBytes(*object, scratch), &value)) return ctx.reply.Error(kNotFloat);
    expire_at_ms = object->expire_at_ms();
  }
  Extended increment;
  if (!Extended::Parse(ctx.args[2], &increment)) return ctx.reply.Error(kNotFloat);
  value = value + increment;
  if (!value.finite()) return ctx.reply.Error(kIncrementNan);
  const std::string text = value.ToString();
  StringSet(ctx.db, ctx.args[1], text, expire_at_ms);
  ctx.reply.Bulk(text);
}

constexpr uint32_t kFlags = kWrite | kDenyOom | kFast;
constexpr uint16_t kKeyFlags = kKeyRW | kKeyAccess | kKeyUpdate;

constexpr CommandSpec kNumericCommands[] = {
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
          "Adds a decimal fraction to the number under a key; a missing key counts as 0."},
         {.events = {'$', "incrbyfloat"}, .effect = effects::IncrByFloat}),
};

}  // namespace

Family NumericCommands() { return {Group::kString, kNumericCommands}; }

}  // namespace kiwi::commands
