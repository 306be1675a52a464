// Lists: the commands that wait for an element. The handlers never do: blocking.h says how the server waits.
#include "commands/core/blocking.h"
#include "commands/core/budget.h"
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
    {.name = "blpop",
     .handler = Bpop<false>,
     .arity = -3,
     .flags = kWrite | kBlocking | kCheap,
     .keys = {1, -2, 1},
     .group = Group::kList,
     .categories = kCatList,
     .since = "2.0.0",
     .complexity = "O(K) where K is the number of keys",
     .summary = "Removes the first element of a list and returns it; waits for one.",
     .key_flags = kPopFlags,
     .blocking = &kPops,
     .events = {'l', "lpop"},
     .effect = effects::PopUnblocked},
    {.name = "brpop",
     .handler = Bpop<true>,
     .arity = -3,
     .flags = kWrite | kBlocking | kCheap,
     .keys = {1, -2, 1},
     .group = Group::kList,
     .categories = kCatList,
     .since = "2.0.0",
     .complexity = "O(K) where K is the number of keys",
     .summary = "Removes the last element of a list and returns it; waits for one.",
     .key_flags = kPopFlags,
     .blocking = &kPops,
     .events = {'l', "rpop"},
     .effect = effects::PopUnblocked},
    {.name = "blmove",
     .handler = Blmove,
     .arity = 6,
     .flags = kWrite | kDenyOom | kBlocking | kCheap,
     .keys = {1, 2, 1},
     .group = Group::kList,
     .categories = kCatList,
     .since = "6.2.0",
     .complexity = "O(1)",
     .summary = "Moves an element between two lists and returns it; waits for one.",
     .key_specs = kMoveKeys,
     .growth = GrowthOfMove,
     .blocking = &kMoves,
     .events = {'l', "", EventRule::kPushes},
     .effect = effects::MoveUnblocked,
     .cost = MeteredCost},
    {.name = "brpoplpush",
     .handler = Brpoplpush,
     .arity = 4,
     .flags = kWrite | kDenyOom | kBlocking | kCheap,
     .keys = {1, 2, 1},
     .group = Group::kList,
     .categories = kCatList,
     .since = "2.2.0",
     .complexity = "O(1)",
     .summary = "Moves the last element of a list to the front of another; waits for one.",
     .key_specs = kMoveKeys,
     .growth = GrowthOfMove,
     .blocking = &kMoves,
     .events = {'l', "", EventRule::kPushes},
     .effect = effects::MoveUnblocked,
     .cost = MeteredCost},
    {.name = "blmpop",
     .handler = Blmpop,
     .arity = -5,
     .flags = kWrite | kBlocking | kMovableKeys,
     .group = Group::kList,
     .categories = kCatList,
     .since = "7.0.0",
     .complexity = "O(K+N) where K is the number of keys and N that of elements returned",
     .summary = "Removes elements from the first list that exists; waits for one.",
     .find_keys = FindNumberedKeysBehindFirst,
     .key_specs = kBlmpopKeys,
     .blocking = &kPopsMany,
     .events = {'l', "", EventRule::kPopsSide},
     .effect = effects::AsNoted,
     .cost = NoCost},
};

}  // namespace

std::span<const CommandSpec> ListBlockingCommands() { return kListBlockingCommands; }

}  // namespace kiwi::commands
