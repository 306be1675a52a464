#include "keyspace/key_cursor.h"

#include <algorithm>
#include <utility>

#include "keyspace/due_keys.h"
#include "keyspace/impl.h"

namespace kiwi::keyspace {
namespace {

// The cost of visiting a leaf or a slot, in keys: even an empty one costs about as much as a key.
constexpr size_t kStepCost = 1;

}  // namespace

void KeyList::Clear() {
  bytes_.clear();
  ends_.clear();
}

void KeyList::Add(std::string_view key) {
  bytes_.append(key);
  ends_.push_back(bytes_.size());
}

void KeyList::ForEach(FunctionRef<void(std::string_view key)> visit) const {
  size_t begin = 0;
  for (const size_t end : ends_) {
    visit(std::string_view(bytes_).substr(begin, end - begin));
    begin = end;
  }
}

KeyCursor::KeyCursor(const Db& db, const KeyCursorLimits& limits)
    : keyspace_(db.keyspace()),
      db_index_(db.index()),
      access_(db.access()),
      limits_(limits),
      database_(keyspace_.impl().databases[static_cast<size_t>(db_index_)]) {
  for (int stripe = 0; stripe < kStripeCount; ++stripe) {
    parts_[static_cast<size_t>(stripe)].hidden = keyspace_.slots().hidden(stripe);
  }
  // DueKeys reads the clock on first use. Force that now, so that expiry is judged as of the
  // cursor's creation.
  if (access_.due != nullptr && db.expiring_size() + db.expiring_hashes() > 0)
    access_.due->now_ms();
  MutexLock lock(keyspace_.impl().cursors_mu);
  database_->key_cursors.push_back(this);
}

KeyCursor::~KeyCursor() {
  Keyspace::Impl& impl = keyspace_.impl();
  const StripeLock stripes(keyspace_, StripeSet::All(), LockMode::kShared);
  MutexLock lock(impl.cursors_mu);
  std::erase(database_->key_cursors, this);
  if (std::find(impl.databases.begin(), impl.databases.end(), database_) == impl.databases.end()) {
    impl.lazy_free.Discard(std::move(database_));
  }
}

bool KeyCursor::IsLive(std::string_view key, int64_t expire_at_ms) {
  if (expire_at_ms == kNoExpiry) return true;
  if (access_.due_keys() != nullptr) access_.due->Met(db_index_, key, expire_at_ms, access_.now_ms);
  return expire_at_ms > access_.expiry_ms();
}

KeyCursor::Step KeyCursor::Next(KeyList* keys) {
  for (keys->Clear(); stripe_ < kStripeCount && keys->size() == 0;) {
    Part& part = parts_[static_cast<size_t>(stripe_)];
    keyspace_.BetweenHolds();
    {
      const StripeLock lock(keyspace_, StripeSet::Of(stripe_), LockMode::kShared);
      if (overflowed_.load(std::memory_order_relaxed)) return Step::kOverflow;
      if (!Visit(part, keys)) continue;
      part.frontier = kPassed;
    }
    // Once the frontier is kPassed, the applier adds no more notes, so reading them needs no lock.
    for (const auto& [key, note] : part.notes) {
      if (note.existed && IsLive(key, note.expire_at_ms)) keys->Add(key);
    }
    part.notes = {};
    ++stripe_;
  }
  return keys->size() == 0 ? Step::kEnd : Step::kMore;
}

// Adds the next live keys of the current stripe to *keys, up to the limits. Returns true if the
// stripe is finished.
bool KeyCursor::Visit(Part& part, KeyList* keys) {
  const DbStripe* stripe = database_->stripes[static_cast<size_t>(stripe_)].get();
  if (stripe == nullptr || stripe->count() == 0) return true;
  size_t cost = 0;
  const auto spent = [&] {
    return cost >= limits_.keys_per_hold || keys->bytes() >= limits_.bytes_per_hold;
  };
  const auto visit = [&](const Object& object) {
    if (!part.notes.empty() && part.notes.contains(object.key())) return;
    if (IsLive(object.key(), object.ends_at_ms())) keys->Add(object.key());
  };
  const uint64_t begin = std::max(part.frontier, MakeCursor(stripe_ * kSlotsPerStripe, 0));
  uint64_t from = CursorHash(begin);
  const uint32_t end = static_cast<uint32_t>(stripe_ + 1) * kSlotsPerStripe;
  for (uint32_t slot = CursorSlot(begin); slot < end; ++slot, from = 0) {
    if (part.hidden[slot % kSlotsPerStripe]) continue;
    if (spent()) {
      part.frontier = MakeCursor(slot, from);
      return false;
    }
    uint64_t next = 0;
    bool left = false;
    stripe->table(static_cast<uint16_t>(slot)).ForEachLeaf(from, [&](uint64_t first, Leaf& leaf) {
      left = spent();
      if (left) {
        next = first;
        return false;
      }
      for (size_t i = 0; i < leaf.count(); ++i) visit(*leaf.at(i));
      cost += leaf.count() + kStepCost;
      return true;
    });
    cost += kStepCost;
    if (left) {
      part.frontier = MakeCursor(slot, next);
      return false;
    }
  }
  return true;
}

void KeyCursor::Remember(uint16_t slot, uint64_t hash, std::string_view key, const Note& note) {
  if (overflowed_.load(std::memory_order_relaxed)) return;
  Part& part = parts_[static_cast<size_t>(StripeOf(slot))];
  if (MakeCursor(slot, hash) < part.frontier || part.hidden[slot % kSlotsPerStripe]) return;
  if (part.notes.contains(key)) return;
  noted_bytes_ += key.size();
  if (++noted_keys_ > limits_.noted_keys || noted_bytes_ > limits_.noted_bytes) {
    overflowed_.store(true, std::memory_order_relaxed);
    return;
  }
  part.notes.emplace(key, note);
}

void KeyCursor::KeyCreated(uint16_t slot, uint64_t hash, std::string_view key) {
  Remember(slot, hash, key, {.existed = false, .expire_at_ms = kNoExpiry});
}

void KeyCursor::KeyRemoved(uint16_t slot, uint64_t hash, const Object& object) {
  Remember(slot, hash, object.key(), {.existed = true, .expire_at_ms = object.ends_at_ms()});
}

}  // namespace kiwi::keyspace
