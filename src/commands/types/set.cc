// Sets: the commands that change one.
#include <algorithm>
#include <string>

#include "base/random.h"
#include "commands/core/args.h"
#include "commands/core/spec.h"
#include "commands/types/effects.h"
#include "keyspace/types/set_value.h"

namespace kiwi::commands {
namespace {

using keyspace::Object;
using keyspace::SetReader;
using keyspace::SetWriter;
using keyspace::Type;

void Sadd(Context& ctx) {
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kSet, &object)) return;
  SetWriter set(ctx.db, ctx.args[1]);
  int64_t added = 0;
  for (const std::string_view member : ctx.args.subspan(2)) added += set.Add(member);
  ctx.reply.Integer(added);
}

// SADD changes nothing if all members are there, SREM if none is.
template <bool kThere>
bool ChangesNothing(Context& ctx) {
  const Object* const object = ctx.db.Find(ctx.args[1]);
  if (object == nullptr || object->type() != Type::kSet) return false;
  const SetReader set(*object);
  for (const std::string_view member : ctx.args.subspan(2)) {
    if (set.Contains(member) != kThere) return false;
  }
  ctx.reply.Integer(0);
  return true;
}

void Srem(Context& ctx) {
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kSet, &object)) return;
  int64_t removed = 0;
  if (object != nullptr) {
    SetWriter set(ctx.db, ctx.args[1]);
    for (const std::string_view member : ctx.args.subspan(2)) {
      removed += set.Remove(member);
      if (set.size() == 0) break;
    }
  }
  ctx.reply.Integer(removed);
}

std::string PopRandom(Context& ctx, Random& random) {
  const Object& object = *ctx.db.FindNoTouch(ctx.args[1]);
  const SetReader reader(object);
  std::string member(reader.At(random.Below(reader.size())));
  SetWriter(ctx.db, ctx.args[1]).Remove(member);
  if (WantsEffects(ctx)) {
    auto& effects = *ctx.db.access().cause->effects;
    if (effects.empty()) NoteEffect(ctx, "srem", ctx.args[1]);
    effects.back().push_back(member);
  }
  return member;
}

void SpopMany(Context& ctx) {
  int64_t count = 0;
  const Object* object = nullptr;
  if (!CountArg(ctx, ctx.args[2], &count)) return;
  if (!FindOfType(ctx, ctx.args[1], Type::kSet, &object)) return;
  if (object == nullptr || count == 0) return ctx.reply.Set(0);
  const SetReader set(*object);
  const auto wanted =
      static_cast<size_t>(std::min<uint64_t>(static_cast<uint64_t>(count), set.size()));
  ctx.reply.Set(wanted);
  if (wanted == set.size()) {
    set.ForEach([&](std::string_view member) { ctx.reply.Bulk(member); });
    ctx.db.Delete(ctx.args[1]);
    return NoteEffect(ctx, "unlink", ctx.args[1]);
  }
  Random random(ctx.seed);
  for (size_t i = 0; i < wanted; ++i) ctx.reply.Bulk(PopRandom(ctx, random));
}

void Spop(Context& ctx) {
  if (ctx.args.size() > 3) return ctx.reply.Error(kSyntaxError);
  if (ctx.args.size() == 3) return SpopMany(ctx);
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kSet, &object)) return;
  if (object == nullptr) return ctx.reply.Null();
  Random random(ctx.seed);
  ctx.reply.Bulk(PopRandom(ctx, random));
}

void Smove(Context& ctx) {
  const std::string_view member = ctx.args[3];
  const Object* source = nullptr;
  const Object* target = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kSet, &source)) return;
  if (source == nullptr) return ctx.reply.Integer(0);
  if (!FindOfType(ctx, ctx.args[2], Type::kSet, &target)) return;
  const bool there = SetReader(*source).Contains(member);
  if (there && ctx.args[1] != ctx.args[2]) {
    SetWriter(ctx.db, ctx.args[1]).Remove(member);
    SetWriter(ctx.db, ctx.args[2]).Add(member);
  }
  ctx.reply.Integer(there);
}

constexpr KeySpec kSmoveKeys[] = {
    {.flags = kKeyRW | kKeyAccess | kKeyDelete, .begin = 1},
    {.flags = kKeyRW | kKeyInsert, .begin = 2},
};

constexpr CommandSpec kSetCommands[] = {
    Spec("sadd", Sadd, -3, kWrite | kDenyOom | kFast, kInsertsIntoKey,
         {"key member...", "1.0.0", "O(1) for each member", "Adds members to a set."},
         {.no_op = {ChangesNothing<true>}, .events = {'s', "sadd"}}),
    Spec("srem", Srem, -3, kWrite | kFast, kDeletesFromKey,
         {"key member...", "1.0.0", "O(N) where N is the number of members to remove",
          "Removes members from a set."},
         {.no_op = {ChangesNothing<false>}, .events = {'s', "srem"}}),
    Spec("spop", Spop, -2, kWrite | kFast, kTakesFromKey,
         {"key [count]", "1.0.0", "O(N) where N is the number of members to remove",
          "Removes random members from a set and returns them."},
         {.tips = "nondeterministic_output",
          .no_op = {WithoutKey<Spop>},
          .fast_args_max = 2,
          .events = {'s', "spop"},
          .effect = effects::AsNoted}),
    Spec("smove", Smove, 4, kWrite | kFast, {.keys = {1, 2, 1}, .key_specs = kSmoveKeys},
         {"source destination member", "1.0.0", "O(1)", "Moves a member from one set to another."},
         {.events = {'s', "srem", EventRule::kMoves, "sadd"}}),
};

}  // namespace

Family SetCommands() { return {Group::kSet, kSetCommands}; }

}  // namespace kiwi::commands
