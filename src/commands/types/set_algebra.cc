// Intersections, unions and differences of sets.
#include <algorithm>
#include <string>
#include <vector>

#include "base/numbers.h"
#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "commands/core/growth.h"
#include "commands/core/scan_options.h"
#include "commands/core/spec.h"
#include "commands/types/member_table.h"
#include "keyspace/types/set_value.h"

namespace kiwi::commands {
namespace {

using keyspace::Object;
using keyspace::SetReader;
using keyspace::SetWriter;
using keyspace::Type;

using Visit = FunctionRef<bool(std::string_view member)>;  // false: no more are wanted

enum class SetOperation : uint8_t { kIntersection, kUnion, kDifference };

// Null: the key is missing. False: one is no set, and the error is written.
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

// Counts the members that all sets have, up to the limit. 0: no limit.
int64_t CountIntersection(std::vector<const Object*> sets, int64_t limit, Budget* budget) {
  constexpr size_t kPortion = 128;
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
    cursor = smallest.Scan(cursor, kPortion, [&](std::string_view member) {
      Spend(budget, CostOfLookups(member, sets.size()));
      count += std::all_of(others.begin(), others.end(),
                           [&](const SetReader& set) { return set.Contains(member); });
    });
  } while (cursor != 0 && (limit == 0 || count < limit));
  return limit == 0 ? count : std::min(count, limit);
}

// Visits each member of the result once.
void VisitResult(SetOperation operation, std::vector<const Object*> sets, Visit visit) {
  bool more = true;
  const auto visit_those = [&](const Object* set, FunctionRef<bool(std::string_view)> belongs) {
    if (set == nullptr) return;
    SetReader(*set).ForEach([&](std::string_view member) {
      if (more && belongs(member)) more = visit(member);
    });
  };
  const std::span<const Object* const> all = sets;
  switch (operation) {
    case SetOperation::kIntersection: {
      if (std::find(sets.begin(), sets.end(), nullptr) != sets.end()) return;
      // Stable: the first set decides the order of what is stored.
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
        visit_those(set, [&](std::string_view member) { return seen.emplace(member).second; });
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
          visit_those(set, [&](std::string_view member) { return removed.emplace(member), false; });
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
  protocol::ReplyWriter writer(&members, 2);
  size_t count = 0;
  VisitResult(kOperation, std::move(sets), [&](std::string_view member) {
    writer.Bulk(member);
    ++count;
    return true;
  });
  ctx.reply.Set(count);
  ctx.reply.buffer().append(members);
  static_cast<void>(bound.Exceeded());
}

// Adds the members to the target without a temporary copy. The target must not be one of the sources.
template <SetOperation kOperation>
void StoreDirectly(Context& ctx, std::vector<const Object*> sets) {
  ctx.db.Delete(ctx.args[1]);
  SetWriter target(ctx.db, ctx.args[1]);
  if (kOperation != SetOperation::kUnion) {
    VisitResult(kOperation, std::move(sets), [&](std::string_view member) {
      target.Add(member);
      return true;
    });
  } else {  // the target itself knows which members it has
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
  VisitResult(kOperation, std::move(sets), [&](std::string_view member) {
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
  int64_t keys = 0;
  if (!ParseInt64(ctx.args[1], &keys) || keys < 1) {
    return ctx.reply.Error("ERR numkeys should be greater than 0");
  }
  if (keys > static_cast<int64_t>(ctx.args.size()) - 2) {
    return ctx.reply.Error("ERR Number of keys can't be greater than number of args");
  }
  int64_t limit = 0;
  if (!CardLimitArg(ctx, static_cast<size_t>(keys) + 2, &limit)) return;
  std::vector<const Object*> sets;
  if (!FindSets(ctx, ctx.args.subspan(2, static_cast<size_t>(keys)), &sets)) return;
  ctx.reply.Integer(CountIntersection(std::move(sets), limit, ctx.budget));
}

uint64_t GrowthOfSetStore(Args args, const keyspace::Db* db) {
  if (db == nullptr) return kUnknownGrowth;
  uint64_t bytes = GrowthOfArgs(args.first(2));
  for (const std::string_view key : args.subspan(2)) {
    const Object* const object = db->FindNoTouch(key);
    // The result may need more than packed integers.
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

constexpr CommandSpec kSetAlgebraCommands[] = {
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

Family SetAlgebraCommands() { return {Group::kSet, kSetAlgebraCommands}; }

}  // namespace kiwi::commands
