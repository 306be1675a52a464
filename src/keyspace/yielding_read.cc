#include "keyspace/yielding_read.h"

#include <algorithm>
#include <array>
#include <map>
#include <memory>
#include <string>
#include <tuple>

#include "base/memory_account.h"
#include "keyspace/body.h"
#include "keyspace/impl.h"
#include "keyspace/tier/stub.h"

namespace kiwi::keyspace {
namespace {

// The applier copies no larger value, which would delay all writes.
constexpr size_t kSavedValueBytesMax = 256 << 10;

DetachedObject CopyOfObject(const Object& object, int home) {
  const std::string_view value = object.value();
  DetachedObject copy(Object::New(object.shape(), object.key(), value.size()));
  if (const Body* const body = object.body()) {
    copy->set_body(body->Clone(home));
  } else {
    value.copy(copy->mutable_value(), value.size());
  }
  return copy;
}

// Returns an object with the same key, type and lifetime, which is all that SCAN and KEYS need.
DetachedObject ShellOfObject(const Object& object) {
  return DetachedObject(Object::New(
      {.type = object.type(), .expire_at_ms = object.ends_at_ms(), .access = {}}, object.key(), 0));
}

}  // namespace

// The keys that have changed since a read yielded, as they were then. Each stripe's lock guards
// the stripe's keys.
class PastValues {
 public:
  struct Value {
    DetachedObject object;  // Null if the key was missing.
    bool complete = true;
  };

  PastValues(const Keyspace& keyspace, StripeSet stripes)
      : keyspace_(keyspace),
        stripes_(stripes),
        slots_version_(keyspace.slots().version()),
        import_id_(keyspace.import_id()) {}

  bool any() const { return any_; }
  // Returns false if changes have been missed.
  bool valid() const {
    return !lost_ && keyspace_.slots().version() == slots_version_ &&
           keyspace_.import_id() == import_id_;
  }
  void Lose() { lost_ = true; }

  void Save(const LocatedKey& key, const Object* object) {
    constexpr uint64_t kBytesMax = 64 << 20;
    constexpr uint64_t kEntryBytes = 160;
    if (lost_ || (stripes_.bits() & StripeSet::OfSlot(key.slot).bits()) == 0 ||
        Find(key) != nullptr)
      return;
    const bool copies =
        object != nullptr && !object->cold() && object->memory_bytes() <= kSavedValueBytesMax;
    const uint64_t bytes =
        kEntryBytes + 2 * key.text.size() + (copies ? object->memory_bytes() : 0);
    if (memory_.bytes() + bytes > kBytesMax || !memory_.TryGrow(bytes)) return Lose();
    Value value;
    if (copies) {
      value.object = CopyOfObject(*object, StripeOf(key.slot));
    } else if (object != nullptr) {
      value = {.object = ShellOfObject(*object), .complete = false};
    }
    values_[static_cast<size_t>(StripeOf(key.slot))].emplace(
        Place(key.db, MakeCursor(key.slot, key.hash), std::string(key.text)), std::move(value));
    any_ = true;
  }

  const Value* Find(const LocatedKey& key) const {
    const auto& values = values_[static_cast<size_t>(StripeOf(key.slot))];
    const auto found = values.find(PlaceView(key.db, MakeCursor(key.slot, key.hash), key.text));
    return found != values.end() ? &found->second : nullptr;
  }

  void Visit(int db, uint64_t begin, uint64_t end, FunctionRef<void(const Object&)> visit) const {
    for (const auto& values : values_) {
      const auto stop = values.lower_bound(PlaceView(db, end == 0 ? UINT64_MAX : end, ""));
      for (auto it = values.lower_bound(PlaceView(db, begin, "")); it != stop; ++it) {
        if (it->second.object != nullptr) visit(*it->second.object);
      }
    }
  }

  // `current` must show the present keys, including expired ones.
  int64_t KeysAdded(const Db& current) const {
    int64_t added = 0;
    for (const auto& values : values_) {
      for (const auto& [place, value] : values) {
        const auto& [db, position, key] = place;
        if (db != current.index() || keyspace_.slots().hides(KeySlot(key))) continue;
        added += int{current.FindNoTouch(key) != nullptr} - int{value.object != nullptr};
      }
    }
    return added;
  }

 private:
  // The database, the position in a SCAN, and the key.
  using Place = std::tuple<int, uint64_t, std::string>;
  using PlaceView = std::tuple<int, uint64_t, std::string_view>;

  const Keyspace& keyspace_;
  const StripeSet stripes_;
  const uint64_t slots_version_;
  const uint64_t import_id_;
  std::atomic<bool> any_{false};
  std::atomic<bool> lost_{false};
  memory::Reservation memory_{memory::Use::kReads};  // Guarded by YieldedReads::mu_.
  std::array<std::map<Place, Value, std::less<>>, kStripeCount> values_;
};

// --- YieldedReads ---

void YieldedReads::Save(const LocatedKey& key, const Object* object) {
  const MutexLock lock(mu_);
  for (PastValues* const past : reads_) past->Save(key, object);
}

void YieldedReads::LoseAll() {
  const MutexLock lock(mu_);
  for (PastValues* const past : reads_) past->Lose();
}

PastValues* YieldedReads::Add(const Keyspace& keyspace, StripeSet stripes) {
  auto* const past = new PastValues(keyspace, stripes);
  const MutexLock lock(mu_);
  reads_.push_back(past);
  any_ = true;
  return past;
}

void YieldedReads::Remove(PastValues* past) {
  const std::unique_ptr<PastValues> freed_after_unlock(past);
  const MutexLock lock(mu_);
  std::erase(reads_, past);
  any_ = !reads_.empty();
}

// --- YieldingRead ---

void YieldingRead::Hold(StripeSet stripes) {
  Pause();
  if (past_ == nullptr || stripes.empty()) return;
  lock_.emplace(keyspace_, stripes, LockMode::kShared);
  conflicts_ = conflicts_ || !past_->valid();
}

void YieldingRead::Pause() {
  constexpr uint64_t kHoldNsMax = 500'000;
  if (past_ != nullptr || Ticks::ToNs(begin_ticks_, Ticks::Now()) > kHoldNsMax) Yield();
}

void YieldingRead::Yield() {
  if (past_ == nullptr) past_ = keyspace_.impl().yielded.Add(keyspace_, stripes_);
  lock_.reset();
}

void YieldingRead::End() {
  lock_.reset();
  keyspace_.impl().yielded.Remove(past_);
}

bool YieldingRead::any_changed() const { return past_ != nullptr && past_->any(); }

bool YieldingRead::HasChanged(const LocatedKey& key) const {
  return any_changed() && past_->Find(key) != nullptr;
}

std::optional<const Object*> YieldingRead::Find(const LocatedKey& key) {
  const PastValues::Value* const value = any_changed() ? past_->Find(key) : nullptr;
  if (value == nullptr) return std::nullopt;
  conflicts_ = conflicts_ || !value->complete;
  return value->complete ? value->object.get() : nullptr;
}

int64_t YieldingRead::KeysAdded(int db) const {
  // Before time 0, nothing has expired.
  return any_changed() ? past_->KeysAdded(Db(keyspace_, db, {.now_ms = -1})) : 0;
}

void YieldingRead::VisitChanged(int db, uint64_t begin, uint64_t end,
                                FunctionRef<void(const Object&)> visit) const {
  if (any_changed()) past_->Visit(db, begin, end, visit);
}

}  // namespace kiwi::keyspace
