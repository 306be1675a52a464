// Sorted sets: the commands that take members from one end, and their kin that wait for some.
#include <algorithm>
#include <string>

#include "commands/core/blocking.h"
#include "commands/core/budget.h"
#include "commands/core/spec.h"
#include "commands/types/effects.h"
#include "commands/types/pop_args.h"
#include "commands/types/zset_args.h"

namespace kiwi::commands {
namespace {

using keyspace::Object;
using keyspace::ScoredMember;
using keyspace::Type;
using keyspace::ZsetReader;
using keyspace::ZsetWriter;

// Removes up to `count` members from one end and replies with each, in pairs or flat.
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

// BZPOPMIN, BZPOPMAX key [key ...] timeout
template <bool kGreatest>
void Bzpop(Context& ctx) {
  if (!TimeoutArg(ctx, ctx.args.back())) return;
  for (const std::string_view key : ctx.args.subspan(1, ctx.args.size() - 2)) {
    const Object* object = nullptr;
    if (!FindOfType(ctx, key, Type::kZset, &object)) return;
    if (IsMissing(ctx, key, object)) continue;
    ctx.reply.Array(3);
    ctx.reply.Bulk(key);
    return PopMembers(ctx, key, kGreatest, 1, /*pairs=*/false);
  }
  ctx.reply.NullArray();
}

// numkeys key [key ...] MIN|MAX [COUNT count]
void PopFromFirst(Context& ctx, Args args) {
  PopRequest request;
  const std::string_view error = ParsePopRequest(args, "min", "max", &request);
  if (!error.empty()) return ctx.reply.Error(error);
  for (const std::string_view key : request.keys) {
    const Object* object = nullptr;
    if (!FindOfType(ctx, key, Type::kZset, &object)) return;
    if (IsMissing(ctx, key, object)) continue;
    const size_t count = std::min(request.count, ZsetReader(*object).size());
    ctx.reply.Array(2);
    ctx.reply.Bulk(key);
    ctx.reply.Array(count);
    NoteEffect(ctx, request.last ? "zpopmax" : "zpopmin", key, std::to_string(count));
    return PopMembers(ctx, key, request.last, count, /*pairs=*/true);
  }
  ctx.reply.NullArray();
}

void Zmpop(Context& ctx) { PopFromFirst(ctx, ctx.args.subspan(1)); }

void Bzmpop(Context& ctx) {
  if (!TimeoutArg(ctx, ctx.args[1])) return;
  PopFromFirst(ctx, ctx.args.subspan(2));
}

bool BzmpopReady(Args args, const keyspace::Db& db) {
  return ReadyOfRequest(args, db, "min", "max");
}

constexpr uint16_t kPopped = kKeyRW | kKeyAccess | kKeyDelete;
constexpr KeySpec kZmpopKeys[] = {{.flags = kPopped, .begin = 1, .last = -1, .numbered = true}};
constexpr KeySpec kBzmpopKeys[] = {{.flags = kPopped, .begin = 2, .last = -1, .numbered = true}};

constexpr std::string_view kZpopCost = "O(log(N)+M) where M is the number of members removed";
constexpr std::string_view kCostOfMany =
    "O(K)+O(M*log(N)) where K is the number of keys and M that of members removed";

size_t Members(const Object& set, std::string_view /*queue*/) { return ZsetReader(set).size(); }

constexpr Blocking kZpops{
    .type = Type::kZset, .servable = Members, .ready = ReadyOfKeys, .timeout_ms = TimeoutOfKeys};
constexpr Blocking kZpopsMany{
    .type = Type::kZset, .servable = Members, .ready = BzmpopReady, .timeout_ms = TimeoutOfRequest};

constexpr CommandSpec kZsetPopCommands[] = {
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
         {.events = {'z', "", EventRule::kPopsSide}, .effect = effects::AsNoted, .cost = NoCost}),
    Spec("bzpopmin", Bzpop<false>, -3, kWrite | kBlocking | kFast,
         {.keys = {1, -2, 1}, .key_flags = kPopped},
         {"key... timeout", "5.0.0", "O(log(N))",
          "Waits for a sorted set with members and removes the one with the lowest score."},
         {.blocking = &kZpops, .events = {'z', "zpopmin"}, .effect = effects::PopUnblocked}),
    Spec("bzpopmax", Bzpop<true>, -3, kWrite | kBlocking | kFast,
         {.keys = {1, -2, 1}, .key_flags = kPopped},
         {"key... timeout", "5.0.0", "O(log(N))",
          "Waits for a sorted set with members and removes the one with the highest score."},
         {.blocking = &kZpops, .events = {'z', "zpopmax"}, .effect = effects::PopUnblocked}),
    Spec("bzmpop", Bzmpop, -5, kWrite | kBlocking | kMovableKeys,
         {.key_specs = kBzmpopKeys, .find_keys = FindNumberedKeysAfterFirst},
         {"timeout numkeys key... (MIN | MAX) [COUNT count]", "7.0.0", kCostOfMany,
          "Waits for a sorted set with members and removes some of them."},
         {.blocking = &kZpopsMany,
          .events = {'z', "", EventRule::kPopsSide},
          .effect = effects::AsNoted,
          .cost = NoCost}),
};

}  // namespace

Family ZsetPopCommands() { return {Group::kSortedSet, kZsetPopCommands}; }

}  // namespace kiwi::commands
