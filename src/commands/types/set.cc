// The set commands.
#include <algorithm>
#include <limits>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/random.h"
#include "base/thresholds.h"
#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "commands/core/deferred_reply.h"
#include "commands/core/scan_options.h"
#include "commands/core/spec.h"
#include "commands/core/working_memory.h"
#include "commands/types/collection.h"
#include "commands/types/effects.h"
#include "keyspace/old_rules.h"
#include "keyspace/types/set_value.h"
#include "keyspace/types/value_cursor.h"

namespace kiwi::commands {
namespace {

using keyspace::HashCursor;
using keyspace::HashField;
using keyspace::HashImage;
using keyspace::MembersAsFields;
using keyspace::Object;
using keyspace::SetReader;
using keyspace::SetWriter;
using keyspace::Type;
using resp::ReplyWriter;

// --- writes ---

void Sadd(Context& ctx) {
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kSet, &object)) return;
  SetWriter set(ctx.db, ctx.args[1]);
  int64_t added = 0;
  for (const std::string_view member : ctx.args.subspan(2)) added += set.Add(member);
  ctx.reply.Integer(added);
}

// NoOp::answer for SADD (kThere is true) and SREM (kThere is false). SADD changes nothing if the
// set has all of the members, and SREM if it has none.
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

// Removes `count` random members, and replies with each. The set must have that many.
void PopRandom(Context& ctx, size_t count) {
  Random random(ctx.seed);
  NoteEffect(ctx, "srem", ctx.args[1]);
  std::optional<SetWriter> set;
  for (; count > 0; --count) {
    if (!set || Follows(ctx.db, keyspace::old::kChangePerPoppedMember))
      set.emplace(ctx.db, ctx.args[1]);
    const SetReader reader(*set->object());
    const std::string member(reader.At(random.Below(reader.size())));
    set->Remove(member);
    const std::string_view removed[] = {member};
    ExtendEffect(ctx, removed);
    ctx.reply.Bulk(member);
  }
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
  PopRandom(ctx, wanted);
}

void Spop(Context& ctx) {
  if (ctx.args.size() > 3) return ctx.reply.Error(kSyntaxError);
  if (ctx.args.size() == 3) return SpopMany(ctx);
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kSet, &object)) return;
  if (object == nullptr) return ctx.reply.Null();
  PopRandom(ctx, 1);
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

// --- reads ---

bool FindSet(Context& ctx, const Object** object) {
  return FindOfType(ctx, ctx.args[1], Type::kSet, object);
}

// Returns true if a read of the whole set should be deferred.
bool IsLargeSet(const Context& ctx, const Object& object) {
  return SetReader(object).has_fields() && IsLargeHash(ctx, object);
}

void Scard(Context& ctx) {
  const Object* object = nullptr;
  if (!FindSet(ctx, &object)) return;
  ctx.reply.Integer(object ? static_cast<int64_t>(SetReader(*object).size()) : 0);
}

void Sismember(Context& ctx) {
  const Object* object = nullptr;
  if (!FindSet(ctx, &object)) return;
  ctx.reply.Integer(object != nullptr && SetReader(*object).Contains(ctx.args[2]));
}

void Smismember(Context& ctx) {
  const Object* object = nullptr;
  if (!FindSet(ctx, &object)) return;
  ctx.reply.Array(ctx.args.size() - 2);
  for (const std::string_view member : ctx.args.subspan(2)) {
    ctx.reply.Integer(object != nullptr && SetReader(*object).Contains(member));
  }
}

void Smembers(Context& ctx) {
  const Object* object = nullptr;
  if (!FindSet(ctx, &object)) return;
  if (object == nullptr) return ctx.reply.Set(0);
  if (IsLargeSet(ctx, *object)) {
    if (!ctx.deferred->Accepts()) return;
    const auto cursor = std::make_shared<HashCursor>(ctx.keyspace, *object);
    return ctx.deferred->Add(ctx.reply, object->memory_bytes(), [cursor](ReplyWriter& reply) {
      reply.Set(cursor->size());
      cursor->ForEach([&](HashField pair) { reply.Bulk(pair.field); });
      return true;
    });
  }
  const SetReader set(*object);
  ctx.reply.Set(set.size());
  set.ForEach([&](std::string_view member) { ctx.reply.Bulk(member); });
}

// A copy of a small set of integers. Even for a small set, SRANDMEMBER may have to defer its reply,
// because a client can ask for millions of picks.
struct CopiedMembers {
  std::vector<std::string> members;

  size_t size() const { return members.size(); }
  HashField At(size_t i) const { return {members[i], {}}; }
  void ForEach(FunctionRef<void(HashField)> visit) const {
    for (const std::string& member : members) visit({member, {}});
  }
};

void Srandmember(Context& ctx) {
  constexpr int64_t kMax = std::numeric_limits<int64_t>::max();
  if (ctx.args.size() > 3) return ctx.reply.Error(kSyntaxError);
  const bool many = ctx.args.size() == 3;
  int64_t count = 0;
  if (many && !RangeArg(ctx, ctx.args[2], -kMax, kMax, &count)) return;
  const Object* object = nullptr;
  if (!FindSet(ctx, &object)) return;
  if (!many) {
    if (object == nullptr) return ctx.reply.Null();
    const SetReader set(*object);
    return ctx.reply.Bulk(set.At(Random(ctx.seed).Below(set.size())));
  }
  if (object == nullptr || count == 0) return ctx.reply.Array(0);
  const SetReader set(*object);
  if (AreManyPicks(ctx, *object, set.size(), count)) {
    if (!MayDefer(ctx, set.has_fields() ? 0 : 2 * set.size() * sizeof(std::string))) return;
    if (!set.has_fields()) {
      CopiedMembers copied;
      set.ForEach([&](std::string_view member) { copied.members.emplace_back(member); });
      return ctx.deferred->Add(
          ctx.reply, 0, [copied = std::move(copied), count, seed = ctx.seed](ReplyWriter& reply) {
            FieldPicker(reply, copied, seed, /*with_values=*/false).Pick(count);
            return true;
          });
    }
    const auto cursor = std::make_shared<HashCursor>(ctx.keyspace, *object);
    return ctx.deferred->Add(ctx.reply, 0, [cursor, count, seed = ctx.seed](ReplyWriter& reply) {
      WorkingMemory memory;
      if (!memory.AddOrReply(cursor->size() * kPickBytesPerElement, reply)) return true;
      const HashImage image(*cursor);
      FieldPicker(reply, image, seed, /*with_values=*/false).Pick(count);
      return true;
    });
  }
  const MembersAsFields members{set};
  FieldPicker(ctx.reply, members, ctx.seed, /*with_values=*/false).Pick(count);
}

void Sscan(Context& ctx) {
  ScanOptions options;
  if (!ParseCursor(ctx, ctx.args[2], &options.cursor)) return;
  const Object* object = nullptr;
  if (!FindSet(ctx, &object)) return;
  if (object == nullptr) return ReplyScan(ctx, 0, {});
  if (!ParseScanOptions(ctx, 3, Scanned::kSet, &options)) return;
  options.names_only = true;
  const SetReader set(*object);
  if (set.has_fields()) return ScanFields(ctx, *object, options);
  ScanReply scan(ctx.reply);
  set.ForEach([&](std::string_view member) {
    if (options.match.Matches(member)) scan.Add(member);
  });
  scan.End(0);
}

// --- intersections, unions and differences ---

using Visit = FunctionRef<bool(std::string_view member)>;  // Returns false to stop.

enum class SetOperation : uint8_t { kIntersection, kUnion, kDifference };

// Looks up `keys` and appends their sets to *sets, with null for a missing key. Returns false after
// replying with an error if a key holds another type.
bool FindSets(Context& ctx, Args keys, std::vector<const Object*>* sets) {
  for (const std::string_view key : keys) {
    const Object* object = nullptr;
    if (!FindOfType(ctx, key, Type::kSet, &object)) return false;
    sets->push_back(object);
  }
  return true;
}

bool AnyHas(std::span<const Object* const> sets, std::string_view member) {
  return std::any_of(sets.begin(), sets.end(), [&](const Object* set) {
    return set != nullptr && SetReader(*set).Contains(member);
  });
}

// Returns the size of the intersection of `sets`. Stops counting at `limit`, unless `limit` is 0.
int64_t CountIntersection(std::vector<const Object*> sets, int64_t limit, Budget* budget) {
  if (std::find(sets.begin(), sets.end(), nullptr) != sets.end()) return 0;
  std::sort(sets.begin(), sets.end(), [](const Object* a, const Object* b) {
    return SetReader(*a).size() < SetReader(*b).size();
  });
  std::vector<SetReader> others;
  for (size_t i = 1; i < sets.size(); ++i) {
    if (sets[i] != sets[0]) others.emplace_back(*sets[i]);
  }
  const SetReader smallest(*sets[0]);
  int64_t count = 0;
  uint64_t cursor = 0;
  do {
    cursor = smallest.VisitSome(cursor, [&](std::string_view member) {
      Spend(budget, CostOfLookups(member, sets.size()));
      count += std::all_of(others.begin(), others.end(),
                           [&](const SetReader& set) { return set.Contains(member); });
    });
  } while (cursor != 0 && (limit == 0 || count < limit));
  return limit == 0 ? count : std::min(count, limit);
}

// Visits each member of the result once. Stops early if `memory` is refused.
void VisitResult(SetOperation operation, std::vector<const Object*> sets, WorkingMemory& memory,
                 Visit visit) {
  bool more = true;
  const auto visit_those = [&](const Object* set, FunctionRef<bool(std::string_view)> belongs) {
    if (set == nullptr) return;
    SetReader(*set).ForEach([&](std::string_view member) {
      if (more && !memory.refused() && belongs(member)) more = visit(member);
    });
  };
  const auto insert = [&](MemberSet& table, std::string_view member) {
    return table.emplace(member).second && memory.Add(BytesInTable(member));
  };
  const std::span<const Object* const> all = sets;
  switch (operation) {
    case SetOperation::kIntersection: {
      if (std::find(sets.begin(), sets.end(), nullptr) != sets.end()) return;
      // Use a stable sort: the first set determines the order of the stored members, and that order
      // must be the same on all nodes.
      std::stable_sort(sets.begin(), sets.end(), [](const Object* a, const Object* b) {
        return SetReader(*a).size() < SetReader(*b).size();
      });
      visit_those(sets[0], [&](std::string_view member) {
        return std::all_of(all.begin() + 1, all.end(),
                           [&](const Object* set) { return SetReader(*set).Contains(member); });
      });
      break;
    }
    case SetOperation::kUnion: {
      MemberSet seen;
      for (const Object* const set : all) {
        visit_those(set, [&](std::string_view member) { return insert(seen, member); });
      }
      break;
    }
    case SetOperation::kDifference: {
      if (all[0] == nullptr) return;
      const auto others = all.subspan(1);
      size_t size = 0;
      for (const Object* const set : others) size += set != nullptr ? SetReader(*set).size() : 0;
      MemberSet removed;
      if (TableIsFaster(SetReader(*all[0]).size(), size, others.size())) {
        for (const Object* const set : others) {
          visit_those(set, [&](std::string_view member) { return insert(removed, member), false; });
        }
        visit_those(all[0], [&](std::string_view member) { return !removed.contains(member); });
      } else {
        visit_those(all[0], [&](std::string_view member) { return !AnyHas(others, member); });
      }
      break;
    }
  }
}

template <SetOperation kOperation>
void ReplySetResult(Context& ctx) {
  std::vector<const Object*> sets;
  if (!FindSets(ctx, ctx.args.subspan(1), &sets)) return;
  ReplyBound bound(ctx);
  std::string members;
  resp::ReplyWriter writer(&members, 2);
  size_t count = 0;
  WorkingMemory memory(ctx);
  VisitResult(kOperation, std::move(sets), memory, [&](std::string_view member) {
    if (!memory.Add(2 * member.size() + kElementGrowth)) return false;
    writer.Bulk(member);
    ++count;
    return true;
  });
  if (!memory.Check(ctx.reply)) return;
  ctx.reply.Set(count);
  ctx.reply.buffer().append(members);
  static_cast<void>(bound.Exceeded());
}

// Writes the result directly to the destination key, without a temporary copy. The destination must
// not be one of the sources.
template <SetOperation kOperation>
void StoreDirectly(Context& ctx, std::vector<const Object*> sets) {
  ctx.db.Delete(ctx.args[1]);
  SetWriter target(ctx.db, ctx.args[1]);
  if (kOperation != SetOperation::kUnion) {
    WorkingMemory memory(ctx);
    VisitResult(kOperation, std::move(sets), memory, [&](std::string_view member) {
      target.Add(member);
      return true;
    });
  } else {  // No need to filter duplicates: the destination set ignores them.
    for (const Object* const set : sets) {
      if (set == nullptr) continue;
      SetReader(*set).ForEach([&](std::string_view member) { target.Add(member); });
    }
  }
  ctx.reply.Integer(static_cast<int64_t>(target.size()));
}

template <SetOperation kOperation>
void StoreSetResult(Context& ctx) {
  std::vector<const Object*> sets;
  const Args sources = ctx.args.subspan(2);
  if (!FindSets(ctx, sources, &sets)) return;
  if (std::find(sources.begin(), sources.end(), ctx.args[1]) == sources.end()) {
    return StoreDirectly<kOperation>(ctx, std::move(sets));
  }
  std::vector<std::string> members;
  WorkingMemory memory(ctx);
  VisitResult(kOperation, std::move(sets), memory, [&](std::string_view member) {
    members.emplace_back(member);
    return true;
  });
  ctx.db.Delete(ctx.args[1]);
  if (!members.empty()) {
    SetWriter target(ctx.db, ctx.args[1]);
    for (const std::string& member : members) target.Add(member);
  }
  ctx.reply.Integer(static_cast<int64_t>(members.size()));
}

void Sintercard(Context& ctx) {
  ArgParser parser(ctx.args, 1);
  const int64_t count = parser.IntAtLeast(1, "ERR numkeys should be greater than 0");
  const Args keys = parser.Take(static_cast<uint64_t>(count),
                                "ERR Number of keys can't be greater than number of args");
  const int64_t limit = ParseCardLimit(parser);
  std::vector<const Object*> sets;
  if (!parser.Check(ctx) || !FindSets(ctx, keys, &sets)) return;
  ctx.reply.Integer(CountIntersection(std::move(sets), limit, ctx.budget));
}

uint64_t GrowthOfSetStore(Args args, const keyspace::Db* db) {
  if (db == nullptr) return kUnknownGrowth;
  uint64_t bytes = GrowthOfArgs(args.first(2));
  for (const std::string_view key : args.subspan(2)) {
    const Object* const object = db->FindNoTouch(key);
    // Add kMemberBytesMax per member, because a packed set of integers may need a larger encoding
    // in the result.
    if (object != nullptr && object->type() == Type::kSet) {
      bytes += object->memory_bytes() + SetReader(*object).size() * kMemberBytesMax;
    }
  }
  return bytes;
}

constexpr KeySpec kSetStoreKeys[] = {
    {.flags = kKeyOW | kKeyUpdate, .begin = 1},
    {.flags = kKeyRO | kKeyAccess, .begin = 2, .last = -1},
};
constexpr KeySpec kSintercardKeys[] = {
    {.flags = kKeyRO | kKeyAccess, .begin = 1, .last = -1, .numbered = true},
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
         {"source destination member", "1.0.0", "O(1)", "Moves a member to another set."},
         {.events = {'s', "srem", EventRule::kMoves, "sadd"}}),
    Spec("scard", Scard, 2, kReadOnly | kFast, kInspectsKey,
         {"key", "1.0.0", "O(1)", "Returns the number of members of a set."}),
    Spec("sismember", Sismember, 3, kReadOnly | kFast, kInspectsKey,
         {"key member", "1.0.0", "O(1)", "Checks whether a set has a member."}),
    Spec("smismember", Smismember, -3, kReadOnly | kFast, kReadsKey,
         {"key member...", "6.2.0", "O(N) where N is the number of members to look up",
          "Checks which of several members are in a set."}),
    Spec("smembers", Smembers, 2, kReadOnly, kReadsKey,
         {"key", "1.0.0", "O(N) where N is the number of members", "Lists every member of a set."},
         {.tips = "nondeterministic_output_order", .cost = NoCost}),
    Spec("srandmember", Srandmember, -2, kReadOnly, kReadsKey,
         {"key [count]", "1.0.0", "O(N) where N is the number of members to return",
          "Returns random members of a set."},
         {.tips = "nondeterministic_output", .cost = NoCost}),
    Spec("sscan", Sscan, -3, kReadOnly, kReadsKey,
         {"key cursor [MATCH pattern] [COUNT count]", "2.8.0",
          "O(1) for every call, O(N) for a walk over N members",
          "Returns the next members in a scan of a set."},
         {.tips = "nondeterministic_output", .cost = NoCost}),
    Spec("sinter", ReplySetResult<SetOperation::kIntersection>, -2, kReadOnly,
         AllKeys(kKeyRO | kKeyAccess),
         {"key...", "1.0.0",
          "O(N*M) where N is the size of the smallest set and M the number of sets",
          "Returns the members that all of the sets have."},
         {.tips = "nondeterministic_output_order", .cost = CostOfIntersection}),
    Spec("sintercard", Sintercard, -3, kReadOnly | kMovableKeys,
         {.key_specs = kSintercardKeys, .find_keys = FindNumberedKeys},
         {"numkeys key... [LIMIT count]", "7.0.0",
          "O(N*M) where N is the size of the smallest set and M the number of sets",
          "Returns how many members all of the sets have."},
         {.cost = NoCost, .excess = CostOfRepeatedKeys}),
    Spec("sinterstore", StoreSetResult<SetOperation::kIntersection>, -3, kWrite | kDenyOom,
         {.keys = {1, -1, 1}, .key_specs = kSetStoreKeys},
         {"destination key...", "1.0.0",
          "O(N*M) where N is the size of the smallest set and M the number of sets",
          "Stores the members that all of the sets have."},
         {.growth = GrowthOfSetStore,
          .events = {'s', "sinterstore", EventRule::kStores},
          .cost = CostOfIntersection}),
    Spec("sunion", ReplySetResult<SetOperation::kUnion>, -2, kReadOnly,
         AllKeys(kKeyRO | kKeyAccess),
         {"key...", "1.0.0",
          "O(N*M) where N is the number of members of all sets and M the number of sets",
          "Returns the members that at least one of the sets has."},
         {.tips = "nondeterministic_output_order"}),
    Spec("sunionstore", StoreSetResult<SetOperation::kUnion>, -3, kWrite | kDenyOom,
         {.keys = {1, -1, 1}, .key_specs = kSetStoreKeys},
         {"destination key...", "1.0.0",
          "O(N*M) where N is the number of members of all sets and M the number of sets",
          "Stores the members that at least one of the sets has."},
         {.growth = GrowthOfSetStore, .events = {'s', "sunionstore", EventRule::kStores}}),
    Spec("sdiff", ReplySetResult<SetOperation::kDifference>, -2, kReadOnly,
         AllKeys(kKeyRO | kKeyAccess),
         {"key...", "1.0.0", "O(N*M) where N is the size of the first set and M the number of sets",
          "Returns the members of the first set that no other set has."},
         {.tips = "nondeterministic_output_order", .cost = CostOfDifference}),
    Spec("sdiffstore", StoreSetResult<SetOperation::kDifference>, -3, kWrite | kDenyOom,
         {.keys = {1, -1, 1}, .key_specs = kSetStoreKeys},
         {"destination key...", "1.0.0",
          "O(N*M) where N is the size of the first set and M the number of sets",
          "Stores the members of the first set that no other set has."},
         {.growth = GrowthOfSetStore,
          .events = {'s', "sdiffstore", EventRule::kStores},
          .cost = CostOfDifference}),
};

}  // namespace

Family SetCommands() { return {Group::kSet, kSetCommands}; }

}  // namespace kiwi::commands
