// SORT orders the elements of a list, set or sorted set, either by the elements themselves or by
// the values of other keys. In the latter case, the BY pattern turns each element into a key name.
#include <algorithm>
#include <cmath>
#include <cstdlib>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/hash.h"
#include "base/numbers.h"
#include "base/thresholds.h"
#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "commands/core/deferred_reply.h"
#include "commands/core/spec.h"
#include "commands/core/working_memory.h"
#include "commands/types/collection.h"
#include "commands/types/effects.h"
#include "keyspace/types/hash_value.h"
#include "keyspace/types/list_value.h"
#include "keyspace/types/string_value.h"
#include "keyspace/types/type.h"
#include "keyspace/yielding_read.h"

namespace kiwi::commands {
namespace {

using keyspace::Db;
using keyspace::Element;
using keyspace::ElementCursor;
using keyspace::ElementRange;
using keyspace::ListWriter;
using keyspace::Object;
using keyspace::StringScratch;
using keyspace::Type;
using resp::ReplyWriter;

// --- the budget ---

// Limits the cost of the BY and GET lookups of one SORT. Each pattern is looked up for each
// element, so the cost can far exceed the size of the collection being sorted. The budget is
// extended to allow a few short lookups per element.
class PatternMeter {
 public:
  PatternMeter(const Budget& budget, size_t elements) : budget_(budget) {
    constexpr int64_t kFreeLookups = 8;
    budget_.Grant({.work = static_cast<int64_t>(elements) * kFreeLookups * kElementWork});
  }

  void Add(const Cost& cost) {
    budget_.Spend(cost);
    work_ += cost.work;
  }
  bool exceeded() const { return budget_.overdrawn(); }
  int64_t work() const { return work_; }
  // All patterns build their keys here, since each of thousands may meet the same huge element.
  std::string& key_buffer() { return key_buffer_; }

  // Makes each later lookup lock only the stripe of its key.
  void LockEachKeyIn(keyspace::YieldingRead* read) { read_ = read; }
  void Lock(std::string_view key) const {
    if (read_ != nullptr) read_->Hold(keyspace::StripeSet::OfSlot(KeySlot(key)));
  }

 private:
  keyspace::YieldingRead* read_ = nullptr;
  Budget budget_;
  int64_t work_ = 0;
  std::string key_buffer_;
};

// --- patterns ---

// A BY or GET pattern. Replacing the '*' with an element gives a key name. "weight_*" refers to the
// string at that key, and "user_*->name" to a field of the hash at that key.
class Pattern {
 public:
  explicit Pattern(std::string_view text) : text_(text), star_(text.find('*')) {
    if (star_ == std::string_view::npos) return;
    const size_t arrow = text.find("->", star_ + 1);
    if (arrow == std::string_view::npos || arrow + 2 == text.size()) return;
    field_ = text.substr(arrow + 2);
    text_ = text.substr(0, arrow);
  }

  bool is_element() const { return text_ == "#"; }
  bool names_keys() const { return star_ != std::string_view::npos; }
  std::string_view field() const { return field_; }  // Empty unless the pattern has "->".
  // Returns true if every key that the pattern can produce is in the same hash slot as `key`.
  bool SharesSlotWith(std::string_view key) const {
    const std::string_view fixed = text_.substr(0, text_.find_first_of("*?[\\"));
    const size_t open = fixed.find('{');
    const size_t close = fixed.find('}', open);
    const bool tagged = close != std::string_view::npos && close > open + 1;
    return (tagged || fixed.size() == text_.size()) && KeySlot(fixed) == KeySlot(key);
  }

  // Returns the string or hash that the pattern names for the element, or null.
  const Object* Find(const Db& db, std::string_view element, PatternMeter& meter) const {
    meter.Add({.work = kElementWork + 4 * CopyWork(text_.size() + field_.size() + element.size())});
    if (!names_keys() || meter.exceeded()) return nullptr;
    std::string& key = meter.key_buffer();
    key.assign(text_.substr(0, star_)).append(element).append(text_.substr(star_ + 1));
    meter.Lock(key);
    const Object* const object = db.Find(key);
    const Type type = field_.empty() ? Type::kString : Type::kHash;
    return object != nullptr && object->type() == type ? object : nullptr;
  }
  std::optional<std::string_view> Value(const Db& db, std::string_view element,
                                        StringScratch& scratch, PatternMeter& meter) const {
    const Object* const object = Find(db, element, meter);
    if (is_element()) return element;
    if (object == nullptr) return std::nullopt;
    if (field_.empty()) return StringBytes(*object, scratch);
    return keyspace::LiveHash(db, *object).Get(field_);
  }

 private:
  std::string_view text_;
  size_t star_;
  std::string_view field_;
};

// --- arguments ---

struct SortArgs {
  std::string error;
  // The first option, "BY" or "GET", that reads keys not named in the arguments. ACL then requires
  // read access to all keys. Empty if there is no such option.
  std::string_view unnamed_keys_option;
  bool descending = false;
  bool alphabetic = false;
  std::optional<Pattern> by;
  bool unsorted = false;  // Set by a BY pattern without '*', which turns sorting off.
  std::vector<Pattern> gets;
  int64_t offset = 0;
  int64_t count = -1;
  int target = 0;  // The argument index of the STORE key, or 0 if there is none.

  bool reads_unnamed() const {
    return (by && by->names_keys()) ||
           std::any_of(gets.begin(), gets.end(), [](const Pattern& p) { return p.names_keys(); });
  }
  // Returns true if the sort may run after the locks are released: it reads no other key and stores
  // nothing.
  bool may_defer() const { return target == 0 && gets.empty() && !reads_unnamed(); }
};

SortArgs ParseSortArgs(Args args, bool may_store) {
  SortArgs result;
  ArgParser parser(args, 2);
  const auto note_unnamed_keys = [&](std::string_view option) {
    if (result.unnamed_keys_option.empty()) result.unnamed_keys_option = option;
  };
  while (parser.More()) {
    if (parser.Eat("asc")) {
      result.descending = false;
    } else if (parser.Eat("limit", 2)) {
      result.offset = parser.Int();
      result.count = parser.Int();
    } else if (may_store && parser.Eat("store", 1)) {
      result.target = static_cast<int>(parser.position());
      parser.Next();
    } else if (parser.Eat("by", 1)) {
      result.by.emplace(parser.Next());
      result.unsorted = result.unsorted || !result.by->names_keys();
      if (result.by->names_keys()) note_unnamed_keys("BY");
    } else if (parser.Eat("get", 1)) {
      result.gets.emplace_back(parser.Next());
      note_unnamed_keys("GET");
    } else {
      parser.Require(parser.EatFlag("desc", &result.descending) ||
                     parser.EatFlag("alpha", &result.alphabetic));
    }
  }
  result.error = parser.error();
  return result;
}

std::string_view UnnamedKeysOption(Args args) {
  return ParseSortArgs(args, /*may_store=*/true).unnamed_keys_option;
}

std::string_view SortInClusterMode(Args args) {
  const SortArgs parsed = ParseSortArgs(args, /*may_store=*/true);
  const auto strays = [&](const Pattern& pattern) {
    return !pattern.is_element() && !pattern.SharesSlotWith(args[1]);
  };
  if (parsed.by && parsed.by->names_keys() && strays(*parsed.by)) {
    return "ERR BY option of SORT denied in Cluster mode when keys formed by the pattern may be in "
           "different slots.";
  }
  if (std::ranges::none_of(parsed.gets, strays)) return {};
  return "ERR GET option of SORT denied in Cluster mode when keys formed by the pattern may be in "
         "different slots.";
}

// --- elements ---

bool HasElements(const Object& object) {
  return object.type() == Type::kList || object.type() == Type::kSet ||
         object.type() == Type::kZset;
}

// --- sorting ---

// An element with its sort key.
struct Item {
  std::string element;
  double number = 0;
  // With ALPHA, the value looked up by the BY pattern. Items without a value sort first.
  std::optional<std::string> text = {};
};

// Breaks ties by the element's bytes, so that all nodes get the same order.
bool IsBefore(const Item& a, const Item& b) {
  if (a.number != b.number) return a.number < b.number;
  if (a.text != b.text) return a.text < b.text;
  return a.element < b.element;
}

class Sorter {
 public:
  Sorter(SortArgs args, const Object& object, bool for_script)
      : args_(std::move(args)), sorts_(!args_.unsorted) {
    // The iteration order of a set is not deterministic. If the result is stored or returned to a
    // script, sort the set even though the call has turned sorting off.
    if (!sorts_ && object.type() == Type::kSet && (args_.target != 0 || for_script)) {
      sorts_ = args_.alphabetic = true;
      args_.by.reset();
    }
    const auto size = static_cast<int64_t>(WalkElements(object).size);
    const int64_t begin = std::clamp<int64_t>(args_.offset, 0, size);
    const int64_t left = size - begin;
    const int64_t count = args_.count < 0 ? left : std::min(args_.count, left);
    wanted_ = {static_cast<size_t>(begin), static_cast<size_t>(begin + count)};
    source_.end = static_cast<size_t>(size);
    if (sorts_) return;
    const bool backwards = args_.descending && object.type() != Type::kSet;
    source_ = backwards ? ElementRange{source_.end - wanted_.end, source_.end - wanted_.begin, true}
                        : wanted_;
  }

  const SortArgs& args() const { return args_; }
  // Returns the range of elements that the caller must pass to Add.
  const ElementRange& source() const { return source_; }

  // Adds an element and computes its sort key. `db` and `meter` may be null unless BY reads other
  // keys. The caller must check `memory` before Finish.
  void Add(std::string_view element, const Db* db, PatternMeter* meter, WorkingMemory& memory) {
    if (Copy(element, memory)) Weigh(items_.back(), db, meter, memory);
  }
  // Copy and WeighAll are the two halves of Add. Copy returns false if there is no memory.
  bool Copy(std::string_view element, WorkingMemory& memory) {
    const size_t slots = items_.empty() ? source_.end - source_.begin : 0;
    if (!memory.Add(slots * sizeof(Item) + Allocated(element.size()))) return false;
    items_.reserve(slots);
    items_.push_back({.element = std::string(element)});
    return true;
  }
  void WeighAll(const Db& db, PatternMeter& meter, WorkingMemory& memory) {
    for (Item& item : items_) Weigh(item, &db, &meter, memory);
  }

  // Sorts, and returns the items within LIMIT. Returns false after replying with an error if a sort
  // key is not a number.
  bool Finish(ReplyWriter& reply, std::span<const Item>* result) {
    if (failed_) {
      reply.Error("ERR One or more scores can't be converted into double");
      return false;
    }
    if (!sorts_) {
      *result = items_;
      return true;
    }
    const auto before = [this](const Item& a, const Item& b) {
      return args_.descending ? IsBefore(b, a) : IsBefore(a, b);
    };
    if (wanted_.end == items_.size()) {
      std::sort(items_.begin(), items_.end(), before);
    } else {
      std::partial_sort(items_.begin(), items_.begin() + static_cast<std::ptrdiff_t>(wanted_.end),
                        items_.end(), before);
    }
    *result = std::span(items_).subspan(wanted_.begin, wanted_.end - wanted_.begin);
    return true;
  }

 private:
  void Weigh(Item& item, const Db* db, PatternMeter* meter, WorkingMemory& memory) {
    if (!sorts_) return;
    const keyspace::LoadScope loads(keyspace::LoadScope::Keep::kSome);
    StringScratch scratch;
    std::optional<std::string_view> value = item.element;
    if (args_.by) {
      value = args_.by->Value(*db, item.element, scratch, *meter);
      if (!value) return;
      const auto bytes = static_cast<int64_t>(value->size());
      meter->Add({.work = bytes / 2, .growth = args_.alphabetic ? bytes : 0});
      if (meter->exceeded()) return;
    }
    if (!args_.alphabetic) {
      failed_ = !ParseDouble(*value, &item.number) || failed_;
    } else if (args_.by && memory.Add(Allocated(value->size()))) {
      item.text = *value;
    }
  }

  SortArgs args_;
  bool sorts_;           // If false, the elements keep the order of Add.
  ElementRange wanted_;  // The part of the result that LIMIT selects.
  ElementRange source_;
  bool failed_ = false;
  std::vector<Item> items_;
};

// --- replies ---

void ReplyElements(ReplyWriter& reply, std::span<const Item> items) {
  reply.Array(items.size());
  for (const Item& item : items) reply.Bulk(item.element);
}

void ReplyValues(Context& ctx, std::span<const Item> items, std::span<const Pattern> gets,
                 PatternMeter& meter) {
  ReplyBound bound(ctx);
  if (!bound.Admits(items.size() * gets.size())) return;
  CopyBudget budget(ctx);
  ctx.reply.Array(items.size() * gets.size());
  for (const Item& item : items) {
    for (const Pattern& get : gets) {
      const keyspace::LoadScope loads(keyspace::LoadScope::Keep::kSome);
      const Object* const object = get.Find(ctx.db, item.element, meter);
      if (meter.exceeded()) {
        bound.TakeBack();
        return RefuseOverBudget(ctx);
      }
      if (get.is_element()) {
        ctx.reply.Bulk(item.element);
      } else if (object == nullptr) {
        ctx.reply.Null();
      } else if (!(get.field().empty() ? ReplyString(ctx, *object, budget)
                                       : ReplyField(ctx, *object, get.field(), budget))) {
        return;
      }
      if (bound.Exceeded()) return;
    }
  }
}

// Visits the values that GET finds for an element. Returns false if they exceed the budget.
bool VisitValues(const Db& db, std::string_view element, std::span<const Pattern> gets,
                 PatternMeter& meter, FunctionRef<void(std::string_view)> visit) {
  for (const Pattern& get : gets) {
    const keyspace::LoadScope loads(keyspace::LoadScope::Keep::kSome);
    StringScratch scratch;
    const std::string_view value = get.Value(db, element, scratch, meter).value_or("");
    meter.Add({.work = CopyWork(value.size()), .growth = ElementGrowth(value.size())});
    if (meter.exceeded()) return false;
    visit(value);
  }
  return true;
}

// Stores the sorted results as a list at `key`, replacing any old value.
void StoreSorted(Context& ctx, std::string_view key, std::span<const Item> items,
                 std::span<const Pattern> gets, PatternMeter& meter) {
  std::vector<std::string> values;
  int64_t bytes = 0;
  const auto add = [&](std::string_view value) {
    bytes += ElementGrowth(value.size());
    values.emplace_back(value);
  };
  for (const Item& item : items) {
    if (gets.empty()) add(item.element);
    if (!VisitValues(ctx.db, item.element, gets, meter, add)) return RefuseOverBudget(ctx);
  }
  if (!gets.empty()) Spend(ctx.budget, {.growth = bytes});
  ctx.db.Delete(key);
  if (!values.empty()) {
    ListWriter list(ctx.db, key);
    for (size_t i = 0; i < values.size(); ++i) list.Insert(i, values[i]);
  }
  ctx.reply.Integer(static_cast<int64_t>(values.size()));
}

// Defers the sort until the stripe locks are released. The sort must not use any other key.
void DeferSort(Context& ctx, const Object& object, Sorter sorter) {
  if (!ctx.deferred->Accepts()) return;
  ElementCursor held = HoldElements(ctx.keyspace, object, sorter.source());
  ctx.deferred->Add(
      ctx.reply, object.memory_bytes(),
      [held = std::move(held), sorter = std::move(sorter)](ReplyWriter& reply) mutable {
        WorkingMemory memory;
        held.for_each(
            [&](const Element& each) { sorter.Add(each.text, nullptr, nullptr, memory); });
        std::span<const Item> items;
        if (memory.Check(reply) && sorter.Finish(reply, &items)) ReplyElements(reply, items);
        return true;
      });
}

// Adds the elements of `object` to the sorter. A long read yields once it has copied them, and
// returns without any lock.
void AddSortItems(Context& ctx, const Object& object, Sorter& sorter, PatternMeter& meter,
                  WorkingMemory& memory) {
  keyspace::YieldingRead* const read = ctx.db.access().yielding;
  const ElementRange source = sorter.source();
  if (read == nullptr ||
      (source.end - source.begin) * (1 + sorter.args().gets.size()) <= kMaxStepsAtOnce) {
    WalkElements(object, source).for_each([&](const Element& element) {
      sorter.Add(element.text, &ctx.db, &meter, memory);
    });
    return;
  }
  WalkElements(object, source).for_each([&](const Element& each) {
    sorter.Copy(each.text, memory);
  });
  read->Yield();
  meter.LockEachKeyIn(read);
  sorter.WeighAll(ctx.db, meter, memory);
  read->Yield();
}

void FinishSort(Context& ctx, Sorter& sorter, std::string_view target, PatternMeter& meter) {
  if (meter.exceeded()) return RefuseOverBudget(ctx);
  std::span<const Item> items;
  if (!sorter.Finish(ctx.reply, &items)) return;
  if (sorter.args().target != 0) return StoreSorted(ctx, target, items, sorter.args().gets, meter);
  if (sorter.args().gets.empty()) return ReplyElements(ctx.reply, items);
  ReplyValues(ctx, items, sorter.args().gets, meter);
}

template <bool kMayStore>
void Sort(Context& ctx) {
  SortArgs args = ParseSortArgs(ctx.args, kMayStore);
  if (!args.error.empty()) return ctx.reply.Error(args.error);
  const Object* const object = ctx.db.Find(ctx.args[1]);
  const std::string_view target =
      args.target == 0 ? "" : ctx.args[static_cast<size_t>(args.target)];
  if (object == nullptr) {
    if (args.target == 0) return ctx.reply.Array(0);
    ctx.db.Delete(target);
    return ctx.reply.Integer(0);
  }
  if (!HasElements(*object)) return ctx.reply.Error(kWrongType);
  WorkingMemory memory(ctx);
  Sorter sorter(std::move(args), *object, ctx.script != nullptr);
  const ElementRange source = sorter.source();
  if (ctx.deferred != nullptr && source.end - source.begin > kMaxStepsAtOnce &&
      sorter.args().may_defer()) {
    return DeferSort(ctx, *object, std::move(sorter));
  }
  PatternMeter meter(BudgetWith(ctx, {}), source.end - source.begin);
  AddSortItems(ctx, *object, sorter, meter, memory);
  if (memory.Check(ctx.reply)) FinishSort(ctx, sorter, target, meter);
  Spend(ctx.budget, {.work = meter.work()});
}

// --- the specs ---

bool FindSortKeys(Args args, std::vector<int>* positions) {
  const SortArgs sort = ParseSortArgs(args, /*may_store=*/true);
  positions->push_back(1);
  if (sort.target != 0) positions->push_back(sort.target);
  if (sort.reads_unnamed()) positions->push_back(kUnnamedKeys);
  return true;
}

bool FindSortRoKeys(Args args, std::vector<int>* positions) {
  positions->push_back(1);
  if (ParseSortArgs(args, /*may_store=*/false).reads_unnamed()) positions->push_back(kUnnamedKeys);
  return true;
}

uint64_t GrowthOfSort(Args args, const Db* db) {
  if (db == nullptr) return kUnknownGrowth;
  const SortArgs sort = ParseSortArgs(args, /*may_store=*/true);
  uint64_t bytes = GrowthOfArgs(args.first(2));
  const Object* const object = db->FindNoTouch(args[1]);
  if (object == nullptr || !HasElements(*object)) return bytes;
  const ElementCursor elements = WalkElements(*object);
  // Stop estimating at the point where the handler would refuse the call.
  PatternMeter meter(Budget(db->keyspace()), elements.size);
  const auto add = [&](std::string_view value) { bytes += value.size() + kMemberBytesMax; };
  elements.for_each([&](const Element& element) {
    if (sort.gets.empty()) add(element.text);
    VisitValues(*db, element.text, sort.gets, meter, add);
  });
  return bytes;
}

constexpr KeySpec kSortKeys[] = {
    {.flags = kKeyRO | kKeyAccess, .begin = 1},
    {.flags = kKeyRO | kKeyAccess,
     .notes = "BY and GET name keys by the elements",
     .unknown = true},
    {.flags = kKeyOW | kKeyUpdate, .notes = "STORE may stand anywhere", .unknown = true},
};

constexpr uint32_t kCategories = kCatSet | kCatSortedSet | kCatList | kCatDangerous;
constexpr std::string_view kCost =
    "O(N+M*log(M)) where N is the number of elements and M that of the returned ones";

constexpr CommandSpec kSortCommands[] = {
    Spec("sort", Sort<true>, -2, kWrite | kDenyOom | kMovableKeys | kWritesIfStored,
         {.keys = {1, 1, 1},
          .key_specs = kSortKeys,
          .find_keys = FindSortKeys,
          .unnamed_keys_option = UnnamedKeysOption},
         {"key [BY pattern] [LIMIT offset count] [GET pattern]... [ASC | DESC] [ALPHA] [STORE "
          "destination]",
          "1.0.0", kCost,
          "Sorts the elements of a list, set or sorted set, and may store the result."},
         {.categories = kCategories,
          .growth = GrowthOfSort,
          .events = {'l', "sortstore", EventRule::kStores},
          .effect = effects::State,
          .cluster_mode_error = SortInClusterMode}),
    Spec("sort_ro", Sort<false>, -2, kReadOnly | kMovableKeys,
         {.keys = {1, 1, 1},
          .key_specs = std::span(kSortKeys).first(2),
          .find_keys = FindSortRoKeys,
          .unnamed_keys_option = UnnamedKeysOption},
         {"key [BY pattern] [LIMIT offset count] [GET pattern]... [ASC | DESC] [ALPHA]", "7.0.0",
          kCost, "Sorts the elements of a list, set or sorted set."},
         {.categories = kCategories, .cluster_mode_error = SortInClusterMode}),
};

}  // namespace

Family SortCommands() { return {Group::kGeneric, kSortCommands}; }

}  // namespace kiwi::commands
