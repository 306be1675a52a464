// Lists: the commands that wait for an element. The handlers never do: blocking.h says how the server waits.
#include "commands/core/blocking.h"
#include "commands/core/budget.h"
#include "commands/core/spec.h"
#include "commands/types/effects.h"
#include "commands/types/list_args.h"

namespace kiwi::commands {
namespace {

using keyspace::Db;
using keyspace::Object;
using keyspace::Type;

template <bool kLast>
void Bpop(Context& ctx) {
  if (!TimeoutArg(ctx, ctx.args.back())) return;
  for (const std::string_view key : ctx.args.subspan(1, ctx.args.size() - 2)) {
    const Object* object = nullptr;
    if (!FindOfType(ctx, key, Type::kList, &object)) return;
    if (IsMissing(ctx, key, object)) continue;
    ctx.reply.Array(2);
    ctx.reply.Bulk(key);
    return PopElement(ctx, key, kLast);
  }
  ctx.reply.NullArray();
}

void Blmove(Context& ctx) {
  MoveEnds ends;
  if (!MoveEndsArg(ctx, ctx.args[3], ctx.args[4], &ends) || !TimeoutArg(ctx, ctx.args[5])) return;
  MoveElement(ctx, ctx.args[1], ctx.args[2], ends);
}

void Brpoplpush(Context& ctx) {
  if (!TimeoutArg(ctx, ctx.args[3])) return;
  MoveElement(ctx, ctx.args[1], ctx.args[2], {.from_last = true, .to_last = false});
}

void Blmpop(Context& ctx) {
  PopRequest request;
  const std::string_view error = ParsePopRequest(ctx.args.subspan(2), "left", "right", &request);
  if (!error.empty()) return ctx.reply.Error(error);
  if (!TimeoutArg(ctx, ctx.args[1])) return;
  PopFromFirst(ctx, request);
}

// The first list decides: as long as there is none, the second is not looked at.
bool ReadyToMove(Args args, const Db& db) {
  const auto is_side = [](std::string_view text) {
    return EqualsIgnoreCase(text, "left") || EqualsIgnoreCase(text, "right");
  };
  int64_t timeout_ms = 0;
  return db.FindNoTouch(args[1]) != nullptr || !ParseTimeout(args.back(), &timeout_ms).empty() ||
         (args.size() == 6 && (!is_side(args[3]) || !is_side(args[4])));
}

bool BlmpopReady(Args args, const Db& db) { return ReadyOfRequest(args, db, "left", "right"); }

size_t Elements(const Object& list, std::string_view /*queue*/) {
  return keyspace::ListReader(list).size();
}

constexpr Blocking kPops{
    .type = Type::kList, .servable = Elements, .ready = ReadyOfKeys, .timeout_ms = TimeoutOfKeys};
constexpr Blocking kMoves{.type = Type::kList,
                          .servable = Elements,
                          .ready = ReadyToMove,
                          .timeout_ms = TimeoutOfKeys,
                          .first_key_only = true};
constexpr Blocking kPopsMany{.type = Type::kList,
                             .servable = Elements,
                             .ready = BlmpopReady,
                             .timeout_ms = TimeoutOfRequest};

constexpr uint16_t kPopFlags = kKeyRW | kKeyAccess | kKeyDelete;
constexpr KeySpec kBlmpopKeys[] = {
    {.flags = kPopFlags, .begin = 2, .last = -1, .numbered = true},
};

constexpr CommandSpec kListBlockingCommands[] = {
    Spec("blpop", Bpop<false>, -3, kWrite | kBlocking | kCheap,
         {.keys = {1, -2, 1}, .key_flags = kPopFlags},
         {"key... timeout", "2.0.0", "O(K) where K is the number of keys",
          "Removes the first element of a list and returns it; waits for one."},
         {.blocking = &kPops, .events = {'l', "lpop"}, .effect = effects::PopUnblocked}),
    Spec("brpop", Bpop<true>, -3, kWrite | kBlocking | kCheap,
         {.keys = {1, -2, 1}, .key_flags = kPopFlags},
         {"key... timeout", "2.0.0", "O(K) where K is the number of keys",
          "Removes the last element of a list and returns it; waits for one."},
         {.blocking = &kPops, .events = {'l', "rpop"}, .effect = effects::PopUnblocked}),
    Spec("blmove", Blmove, 6, kWrite | kDenyOom | kBlocking | kCheap,
         {.keys = {1, 2, 1}, .key_specs = kMoveKeys},
         {"source destination (LEFT | RIGHT) (LEFT | RIGHT) timeout", "6.2.0", "O(1)",
          "Moves an element between two lists and returns it; waits for one."},
         {.growth = GrowthOfMove,
          .blocking = &kMoves,
          .events = {'l', "", EventRule::kPushes},
          .effect = effects::MoveUnblocked,
          .cost = MeteredCost}),
    Spec("brpoplpush", Brpoplpush, 4, kWrite | kDenyOom | kBlocking | kCheap,
         {.keys = {1, 2, 1}, .key_specs = kMoveKeys},
         {"source destination timeout", "2.2.0", "O(1)",
          "Moves the last element of a list to the front of another; waits for one."},
         {.growth = GrowthOfMove,
          .blocking = &kMoves,
          .events = {'l', "", EventRule::kPushes},
          .effect = effects::MoveUnblocked,
          .cost = MeteredCost}),
    Spec("blmpop", Blmpop, -5, kWrite | kBlocking | kMovableKeys,
         {.key_specs = kBlmpopKeys, .find_keys = FindNumberedKeysAfterFirst},
         {"timeout numkeys key... (LEFT | RIGHT) [COUNT count]", "7.0.0",
          "O(K+N) where K is the number of keys and N that of elements returned",
          "Removes elements from the first list that exists; waits for one."},
         {.blocking = &kPopsMany,
          .events = {'l', "", EventRule::kPopsSide},
          .effect = effects::AsNoted,
          .cost = NoCost}),
};

}  // namespace

Family ListBlockingCommands() { return {Group::kList, kListBlockingCommands}; }

}  // namespace kiwi::commands
