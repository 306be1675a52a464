#include "commands/core/budget.h"

#include <algorithm>
#include <unordered_map>
#include <vector>

#include "base/function_ref.h"
#include "base/numbers.h"
#include "commands/core/handler_call.h"
#include "commands/core/key_access.h"
#include "commands/core/runaways.h"
#include "keyspace/json/path.h"
#include "keyspace/old_rules.h"
#include "keyspace/types/stream_value.h"
#include "keyspace/types/string_value.h"
#include "keyspace/types/type.h"

namespace kiwi::commands {
namespace {

using keyspace::Db;
using keyspace::KeyspaceOptions;
using keyspace::Object;

int64_t GrowthLimit(const keyspace::Keyspace& keyspace) {
  constexpr int64_t kBytesMin = 64 << 20;
  constexpr int64_t kBytesWithoutMaxmemory = 512 << 20;
  const int64_t limit = keyspace.Get(&KeyspaceOptions::apply_growth_limit);
  if (limit != 0) return limit;
  const int64_t maxmemory = keyspace.Get(&KeyspaceOptions::maxmemory);
  if (maxmemory != 0) return std::clamp(maxmemory, kBytesMin, keyspace::kApplyLimitMax);
  return std::max(kBytesWithoutMaxmemory, keyspace.Get(&KeyspaceOptions::proto_max_bulk_len));
}

// --- the logical size of values ---

void AddElement(Cost* cost, size_t bytes) {
  cost->work += kElementWork + CopyWork(bytes);
  cost->growth += ElementGrowth(bytes);
}

Cost CostOfStream(const keyspace::Stream& stream) {
  Cost cost;
  stream.ForEach({}, [&](const keyspace::StreamEntry& entry) {
    size_t bytes = 0;
    entry.ForEach([&](std::string_view field, std::string_view value) {
      bytes += field.size() + value.size() + 2;
    });
    AddElement(&cost, bytes);
  });
  stream.groups().ForEach([&](const auto& group) {
    AddElement(&cost, group->name.size());
    group->ForEachConsumer([&](const keyspace::StreamConsumer& consumer) {
      AddElement(&cost, consumer.name->size());
    });
    const auto pending = static_cast<int64_t>(group->pending().size());
    cost.work += pending * kElementWork;
    cost.growth += pending * kElementGrowth;
  });
  if (stream.producers() == nullptr) return cost;
  stream.producers()->ForEach([&](const auto& producer) {
    AddElement(&cost, producer.name->size());
    producer.by_age.ForEach([&](const auto& record) { AddElement(&cost, record.name->size()); });
  });
  return cost;
}

bool HasCursor(const Object& object) { return RowOf(object.type()).cursor != nullptr; }

// Returns the cost of reading and copying a whole value. Visits every element, which is cheap
// compared with copying them.
Cost CostOfValue(const Object* object) {
  Cost cost;
  if (object == nullptr) return cost;
  if (object->type() == keyspace::Type::kStream) return CostOfStream(StreamOf(*object));
  if (!HasCursor(*object)) {
    const size_t bytes = object->type() == keyspace::Type::kString ? StringLength(*object)
                         : object->has_body()                      ? object->body()->size()
                                                                   : object->value().size();
    // Merging a HyperLogLog or computing a checksum is slower than copying.
    return {.work = kElementWork + 4 * CopyWork(bytes), .growth = ElementGrowth(bytes)};
  }
  WalkElements(*object).for_each([&](const keyspace::Element& element) {
    AddElement(&cost, element.text.size() + element.value.size());
  });
  return cost;
}

size_t CountElements(const Object* object) {
  return object != nullptr && HasCursor(*object) ? WalkElements(*object).size : 0;
}

// The values of a call's keys: the sources that it reads, and the target that it overwrites.
// Missing keys are null.
class NamedValues {
 public:
  NamedValues(const Command& command, Args args, const Db& db) {
    std::vector<KeyUse> uses;
    // A malformed call holds no stripe locks, so do not look up its keys.
    if (!FindKeyUses(command, args, &uses)) return;
    for (const KeyUse& use : uses) {
      const std::string_view key = args[static_cast<size_t>(use.position)];
      if ((use.flags & kKeyAccess) == 0 && command.Is(kWrite) && !stores_) {
        stores_ = true;
        target_key_ = key;
        const Db target_db(db.keyspace(), TargetDatabase(command, args, db), db.access());
        target_ = target_db.FindNoTouch(key);
      } else {
        sources_.push_back(db.FindNoTouch(key));
      }
    }
  }

  const std::vector<const Object*>& sources() const { return sources_; }

  // Returns the cost of the whole call: `result`, the cost of computing the result, adjusted for
  // replacing the target's old value.
  Cost Storing(const Cost& result) const {
    const Cost replaced = CostOfValue(target_);
    return {.work = kElementWork + result.work + replaced.work,
            .growth = stores_ ? std::max<int64_t>(result.growth - replaced.growth, 0) : 0,
            .target = target_key_,
            .result_bytes = stores_ ? result.growth : 0};
  }

 private:
  std::vector<const Object*> sources_;
  bool stores_ = false;
  std::string_view target_key_;
  const Object* target_ = nullptr;
};

// --- estimates ---

CostFunction CostFunctionOf(const Command& command) {
  if (command.spec->cost != nullptr) return command.spec->cost;
  return command.Is(kFast | kCheap) ? NoCost : CostOfKeys;
}

Cost ExcessOf(const Command& command, Args args, const Db& db) {
  if (command.spec->excess != nullptr) return command.spec->excess(command, args, db);
  return CostFunctionOf(command) == MeteredCost ? Cost() : CostOfRepeatedKeys(command, args, db);
}

// Charges a call's two estimates to `budget`, passing each through `adjust`, which may lower it.
// Returns false if the call must be refused. CommandSpec::excess must fit the budget, whereas
// CommandSpec::cost may overdraw it, as far as Budget::HasRoomFor allows. If the budget is already
// overdrawn, the call is refused without computing `cost`, because that computation may itself
// visit whole values.
bool TakeEstimates(const Command& command, Args args, const Db& db, Budget& budget,
                   FunctionRef<Cost(Cost)> adjust) {
  const CostFunction cost = CostFunctionOf(command);
  if (cost != NoCost && budget.overdrawn()) return false;
  if (!budget.Take(adjust(ExcessOf(command, args, db)))) return false;
  const Cost proportional = adjust(cost(command, args, db));
  if (command.Is(kDenyOom) && !budget.HasRoomFor(proportional)) return false;
  budget.Spend(proportional);
  return true;
}

}  // namespace

Budget::Budget(const keyspace::Keyspace& keyspace)
    : work_left_(keyspace.Get(&KeyspaceOptions::apply_work_limit)),
      growth_left_(GrowthLimit(keyspace)) {}

Budget Budget::ForEntry(keyspace::Keyspace& keyspace, const keyspace::AccessContext& access) {
  constexpr int64_t kReduction = 4096;  // Leaves about a millisecond of the default limit.
  constexpr int64_t kWorkMin = 10'000;
  constexpr int64_t kGrowthMax = 256 << 10;
  Budget budget(keyspace);
  budget.reduced_ = CountsAllRunaways(access) && FollowsRunaways(keyspace.metadata(), access);
  if (budget.reduced_) {
    budget.work_left_ = std::min(budget.work_left_, kWorkMin + budget.work_left_ / kReduction);
    budget.growth_left_ = std::min(budget.growth_left_, kGrowthMax);
  }
  return budget;
}

bool Budget::Take(const Cost& cost) {
  if (cost.work > std::max<int64_t>(work_left_, 0) ||
      cost.growth > std::max<int64_t>(growth_left_, 0)) {
    Exhaust();
    return false;
  }
  Spend(cost);
  return true;
}

void Budget::LimitGrowth(uint64_t bytes) {
  const auto limit = static_cast<int64_t>(std::min<uint64_t>(bytes, INT64_MAX));
  growth_left_ = std::clamp<int64_t>(growth_left_, 0, limit);
  overdraft_bytes_max_ = std::min(overdraft_bytes_max_, limit - growth_left_);
}

void Budget::SpendOncePerKey(uint64_t key_hash, int64_t growth) {
  if (charged_keys_ == nullptr) charged_keys_ = std::make_shared<std::unordered_set<uint64_t>>();
  if (charged_keys_->insert(key_hash).second) Spend({.growth = growth});
}

bool Budget::HasRoomFor(const Cost& cost) const {
  return std::max(cost.growth, cost.result_bytes) - std::max<int64_t>(growth_left_, 0) <=
         overdraft_bytes_max_;
}

void Budget::Grant(const Cost& allowance) {
  work_left_ = std::max<int64_t>(work_left_, 0) + allowance.work;
  growth_left_ = std::max<int64_t>(growth_left_, 0) + allowance.growth;
}

Budget BudgetWith(const Context& ctx, const Cost& allowance) {
  Budget budget = ctx.budget != nullptr    ? *ctx.budget
                  : ctx.session == nullptr ? Budget::ForEntry(ctx.keyspace, ctx.db.access())
                                           : Budget(ctx.keyspace);
  budget.Grant(allowance);
  return budget;
}

void NoteOverBudget(Context& ctx) {
  if (ctx.session == nullptr && ctx.budget == nullptr && CountsAllRunaways(ctx.db.access()))
    NoteRunaway(ctx.keyspace.metadata(), ctx.db.access());
}

void RefuseOverBudget(Context& ctx) {
  if (ctx.budget != nullptr) ctx.budget->Exhaust();
  ctx.reply.Error(BudgetWith(ctx, {}).reduced() ? kAfterRunaways : kOverBudget);
  NoteOverBudget(ctx);
}

Cost NoCost(const Command&, Args, const Db&) { return {}; }

Cost MeteredCost(const Command&, Args, const Db&) { return {.work = 1}; }

Cost CostOfKeys(const Command& command, Args args, const Db& db) {
  const NamedValues values(command, args, db);
  Cost all;
  for (const Object* const source : values.sources()) {
    const Cost one = CostOfValue(source);
    all.work += one.work;
    all.growth += one.growth;
  }
  return values.Storing(all);
}

// Assumes that each member of the smallest source is looked up in all other sources.
Cost CostOfIntersection(const Command& command, Args args, const Db& db) {
  const NamedValues values(command, args, db);
  if (values.sources().empty()) return {};
  Cost cost = CostOfValue(*std::ranges::min_element(values.sources(), {}, CountElements));
  cost.work *= static_cast<int64_t>(values.sources().size());
  return values.Storing(cost);
}

// For each source after the first, assumes the faster of two methods, as the handlers do: reading
// the whole source, or looking up the first source's members in it.
Cost CostOfDifference(const Command& command, Args args, const Db& db) {
  const NamedValues values(command, args, db);
  const std::span<const Object* const> sources = values.sources();
  if (sources.empty()) return {};
  const Cost first = CostOfValue(sources[0]);
  const size_t lookups = CountElements(sources[0]) * (sources.size() - 1);
  Cost cost = first;
  for (const Object* const other : sources.subspan(1)) {
    cost.work += CountElements(other) < lookups ? CostOfValue(other).work : first.work;
  }
  return values.Storing(cost);
}

Cost CostOfDatabases(const Command&, Args, const Db& db) {
  // The call may have to mark thousands of watched keys as modified.
  constexpr int64_t kWatchWork = 50'000;
  constexpr int64_t kDatabaseWork = 1000;
  return {.work = kWatchWork + kDatabaseWork * db.keyspace().databases()};
}

Cost CostOfRepeatedKeys(const Command& command, Args args, const Db& db) {
  return {.work = CostOfRepeatedCopies(command, args, db).work};
}

Cost CostOfRepeatedCopies(const Command& command, Args args, const Db& db) {
  constexpr int64_t kFreeReads = 2;
  std::vector<int> positions;
  if (!CommandTable::KeyPositions(command, args, &positions)) return {};
  if (std::cmp_less_equal(positions.size(), kFreeReads)) return {};
  std::unordered_map<const Object*, int64_t> reads;
  for (const int i : positions) ++reads[db.FindNoTouch(args[static_cast<size_t>(i)])];
  Cost cost;
  for (const auto& [object, count] : reads) {
    if (count <= kFreeReads) continue;
    const Cost once = CostOfValue(object);
    cost.work += (count - kFreeReads) * once.work;
    cost.growth += (count - kFreeReads) * once.growth;
  }
  return cost;
}

Cost CostOfStringTo(uint64_t end, Args args, const Db& db) {
  // Charge nothing if the string would exceed proto-max-bulk-len, so that the handler runs and
  // replies with Redis's usual error.
  if (std::cmp_greater(end, db.keyspace().Get(&KeyspaceOptions::proto_max_bulk_len))) return {};
  const Object* const object = db.FindNoTouch(args[1]);
  if (object != nullptr && object->type() != keyspace::Type::kString) return {};
  const uint64_t length = object == nullptr ? 0 : StringLength(*object);
  return {.growth = static_cast<int64_t>(end - std::min(end, length)), .target = args[1]};
}

bool Afford(const Command& command, Args args, const Db& db, Budget* budget) {
  if (budget == nullptr) return Budget(db.keyspace()).Take(ExcessOf(command, args, db));
  return TakeEstimates(command, args, db, *budget, [](Cost cost) { return cost; });
}

int ReceivingDatabase(const Command& command, Args args, const keyspace::Keyspace& keyspace,
                      int selected) {
  const CommandSpec& spec = *command.spec;
  if (spec.find_databases == nullptr || spec.keys.first == 0) return selected;
  std::vector<int> positions;
  spec.find_databases(args, &positions);
  int64_t index = 0;
  const bool valid = !positions.empty() &&
                     ParseInt64(args[static_cast<size_t>(positions.back())], &index) &&
                     HasDatabase(keyspace, static_cast<uint64_t>(index));
  return valid ? static_cast<int>(index) : selected;
}

int TargetDatabase(const Command& command, Args args, const Db& db) {
  const CommandSpec& spec = *command.spec;
  if (spec.find_databases == nullptr || spec.events.rule != EventRule::kStores ||
      Follows(db, keyspace::old::kCheapGrowth)) {
    return db.index();
  }
  return ReceivingDatabase(command, args, db.keyspace(), db.index());
}

int64_t GrowthOfStoredArgs(const Command& command, Args args, const Db& db) {
  int64_t growth = 0;
  for (const std::string_view arg : args.subspan(1)) growth += ElementGrowth(arg.size());
  const Object* const object = command.spec->keys.first == 1 ? db.FindNoTouch(args[1]) : nullptr;
  if (object == nullptr) return growth;
  growth -= ElementGrowth(args[1].size());
  if (object->type() == keyspace::Type::kString && (command.spec->key_flags & kKeyInsert) == 0) {
    growth -= ElementGrowth(StringLength(*object));  // The new value replaces the old one.
  }
  return std::max<int64_t>(growth, 0);
}

bool TransactionEstimate::Add(const Command& command, Args args, int64_t db_index) {
  if (IsAlwaysAffordable(command) || !HasDatabase(keyspace_, static_cast<uint64_t>(db_index))) {
    return true;
  }
  const Db db(keyspace_, static_cast<int>(db_index), access_);
  // An admitted transaction gets the full budget, so that it does not end halfway. After runaways,
  // refuse the likely ones in advance, and all that could be one if that has not ended the series.
  if (budget_.reduced() &&
      (command.Is(kScript) ||
       (command.spec->group == Group::kJson && args.size() > 2 && !json::IsPlainPath(args[2])) ||
       FollowsRunaways(keyspace_.metadata(), access_, /*times=*/2))) {
    return false;
  }
  Budget full(keyspace_);
  full.LimitWork(access_.user_limit.work);
  const bool worked = !budget_.reduced() && budget_.work_left() < full.work_left() / 2;
  // Each estimate measures growth from the key's size before the transaction, so estimates for the
  // same key overlap. Count only the largest one.
  const bool fits = TakeEstimates(command, args, db, budget_, [&](Cost cost) {
    if (cost.growth == 0) return cost;
    int64_t& counted = growth_by_target_[{TargetDatabase(command, args, db), cost.target}];
    cost.growth = std::max<int64_t>(cost.growth - counted, 0);
    counted += cost.growth;
    return cost;
  });
  if (!fits && worked && CountsAllRunaways(access_)) NoteRunaway(keyspace_.metadata(), access_);
  return fits;
}

uint64_t GrowthOfStringTo(uint64_t end, Args args, const Db* db) {
  const uint64_t overhead = GrowthOfArgs(args);
  const uint64_t grown = Allocated(end);
  const Object* const object = db == nullptr ? nullptr : db->FindNoTouch(args[1]);
  if (object == nullptr || object->type() != keyspace::Type::kString) return overhead + grown;
  if (end <= StringLength(*object)) return overhead;
  return overhead + grown - std::min<uint64_t>(grown, object->memory_bytes());
}

}  // namespace kiwi::commands
