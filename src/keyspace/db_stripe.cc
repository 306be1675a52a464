#include "keyspace/db_stripe.h"

#include <algorithm>
#include <array>
#include <bit>
#include <utility>

#include "base/check.h"
#include "keyspace/memory.h"
#include "keyspace/tier/stub.h"

namespace kiwi::keyspace {

DbStripe::DbStripe(const Shared& shared, uint32_t db) : shared_(shared), db_(db), slots_(1) {
  AddBytes(static_cast<int64_t>(AllocationSize(sizeof(DbStripe))));
}

SlotTable& DbStripe::MakeTable(uint16_t slot) {
  if (uint16_t& place = places_[slot % kSlotsPerStripe]; place == 0) [[unlikely]] {
    place = static_cast<uint16_t>(slots_.size());
    slots_.reserve(1 + std::bit_ceil(size_t{place}));
    slots_.emplace_back();
    // Count only the table: eviction cannot free a slot, and they could use up a small maxmemory.
    AddBytes(slot, sizeof(SlotTable));
  }
  return table(slot);
}

void DbStripe::AddBytes(uint16_t slot, int64_t delta) {
  At(slot).bytes += delta;
  AddBytes(delta);
}

void DbStripe::AddBytes(int64_t delta) {
  bytes_.Add(delta);
  // The stripe's lock allows only one writer, so no atomic add is needed.
  shared_.bytes->store(shared_.bytes->load(std::memory_order_relaxed) + delta,
                       std::memory_order_relaxed);
}

void DbStripe::AddColdBytes(int64_t delta) {
  cold_bytes_.fetch_add(delta, std::memory_order_relaxed);
  shared_.cold_bytes->fetch_add(delta, std::memory_order_relaxed);
}

void DbStripe::UpdateMarks(Leaf& leaf) {
  const CheckpointHook& checkpoint = *shared_.checkpoint;
  if (leaf.marked_for() == checkpoint.number) return;
  if (checkpoint.saver == nullptr) return leaf.MarkAllSaved(checkpoint.number);
  if (leaf.count() <= Leaf::kMarksMax) return leaf.MarkAllUnsaved(checkpoint.number);
  // The leaf has more objects than it has bits for "unsaved" marks, so save them all now. Only hash
  // collisions make a leaf this large.
  for (size_t i = 0; i < leaf.count(); ++i) checkpoint.saver->SaveObject(db_, *leaf.at(i));
  leaf.MarkAllSaved(checkpoint.number);
}

void DbStripe::ObjectChanging(Leaf& leaf, const Object& object) {
  UpdateMarks(leaf);
  if (!leaf.any_unsaved()) return;
  const size_t i = leaf.IndexOf(&object);
  if (!leaf.unsaved(i)) return;
  leaf.set_unsaved(i, false);
  if (ObjectSaver* const saver = shared_.checkpoint->saver) saver->SaveObject(db_, object);
}

void DbStripe::Insert(uint16_t slot, uint64_t hash, Object* object) {
  SlotTable& slot_table = MakeTable(slot);
  const auto bytes_of = [](const Leaf* leaf) {
    return leaf == nullptr ? 0 : static_cast<int64_t>(leaf->memory_bytes());
  };
  Leaf* leaf = slot_table.LeafFor(hash);
  int64_t grown = -bytes_of(leaf) - static_cast<int64_t>(slot_table.directory_bytes());
  if (leaf == nullptr) leaf = slot_table.AddLeaf(hash);
  UpdateMarks(*leaf);
  while (slot_table.NeedsSplit(hash)) {
    const uint64_t bit = uint64_t{1} << (63 - slot_table.LeafFor(hash)->depth());
    slot_table.Split(hash, [this](const Object& o) { return o.KeyHash(shared_.hash_seed); });
    grown += bytes_of(slot_table.LeafFor(hash ^ bit));
  }
  leaf = slot_table.Insert(hash, object);
  AddBytes(slot, grown + bytes_of(leaf) +
                     static_cast<int64_t>(slot_table.directory_bytes() + object->memory_bytes()));
  count_.Add(1);
  if (object->has_expiry()) ExpiryChanged(*leaf, slot, kNoExpiry, object->expire_at_ms());
  TrackFields(*leaf, slot, *object);
}

Object* DbStripe::RemoveAt(uint16_t slot, uint64_t hash, size_t i) {
  Leaf* leaf = table(slot).LeafFor(hash);
  Object* object = leaf->at(i);
  ObjectChanging(*leaf, *object);
  if (object->has_expiry()) ExpiryChanged(*leaf, slot, object->expire_at_ms(), kNoExpiry);
  UntrackFields(*object);
  const auto before = static_cast<int64_t>(leaf->memory_bytes());
  leaf = table(slot).RemoveAt(hash, i);
  AddBytes(slot, static_cast<int64_t>(leaf->memory_bytes()) - before -
                     static_cast<int64_t>(object->memory_bytes()));
  if (object->cold()) AddColdBytes(-ColdBytesOf(*object));
  count_.Add(-1);
  return object;
}

void DbStripe::Shrink(uint16_t slot, uint64_t hash) {
  // A running checkpoint may have saved one half as a page, and pages must not overlap.
  const CheckpointHook& checkpoint = *shared_.checkpoint;
  if (checkpoint.saver != nullptr && checkpoint.saver->running()) return;
  if (const int64_t freed = table(slot).Shrink(hash); freed != 0) AddBytes(slot, -freed);
}

void DbStripe::ReplaceAt(Leaf& leaf, uint16_t slot, size_t i, Object* fresh) {
  const Object* old = leaf.at(i);
  if (old->may_expire() || fresh->may_expire()) {
    ExpiryChanged(leaf, slot, old->expire_at_ms(), fresh->expire_at_ms());
    UntrackFields(*old);
    TrackFields(leaf, slot, *fresh);
  }
  if (old->cold() || fresh->cold()) AddColdBytes(ColdBytesOf(*fresh) - ColdBytesOf(*old));
  leaf.set(i, fresh);
}

void DbStripe::TrackFields(Leaf& leaf, uint16_t slot, const Object& object) {
  if (!object.has_expiring_fields()) return;
  ++expiring_hashes_;
  LowerDue(leaf, slot, object.due_at_ms());
}

void DbStripe::LowerDue(Leaf& leaf, uint16_t slot, int64_t at_ms) {
  const uint32_t due = DueUnits(at_ms);
  leaf.LowerMinDue(due);
  At(slot).due = std::min(At(slot).due, due);
}

void DbStripe::ExpiryChanged(Leaf& leaf, uint16_t slot, int64_t from_ms, int64_t to_ms) {
  if (from_ms != kNoExpiry) {
    expiring_.Add(-1);
    --At(slot).expiring;
    expiry_sum_ -= from_ms;
  }
  if (to_ms == kNoExpiry) return;
  expiring_.Add(1);
  ++At(slot).expiring;
  expiry_sum_ += to_ms;
  LowerDue(leaf, slot, to_ms);
}

bool DbStripe::Install(uint16_t slot, uint64_t first_hash, Leaf* leaf) {
  const size_t directory_before = MakeTable(slot).directory_bytes();
  if (!table(slot).Install(first_hash, leaf)) return false;
  auto bytes =
      static_cast<int64_t>(leaf->memory_bytes() + table(slot).directory_bytes() - directory_before);
  for (size_t i = 0; i < leaf->count(); ++i) {
    const Object& object = *leaf->at(i);
    bytes += static_cast<int64_t>(object.memory_bytes());
    if (object.has_expiry()) ExpiryChanged(*leaf, slot, kNoExpiry, object.expire_at_ms());
  }
  count_.Add(static_cast<int64_t>(leaf->count()));
  AddBytes(slot, bytes);
  return true;
}

void DbStripe::MoveTo(const Shared& shared) {
  KIWI_CHECK(shared.hash_seed == shared_.hash_seed, "its order depends on the seed");
  shared_ = shared;
}

uint64_t DbStripe::Count(bool expiring, const SlotMask& without) const {
  if (without.none()) return (expiring ? expiring_ : count_).get();
  if (without.all()) return 0;
  uint64_t keys = 0;
  for (size_t slot = 0; slot < kSlotsPerStripe; ++slot) {
    if (!without[slot]) keys += KeysIn(slot, expiring);
  }
  return keys;
}

bool DbStripe::VisitInOrder(const Leaf& leaf, uint64_t from,
                            FunctionRef<bool(const Object&)> visit) const {
  using Entry = std::pair<uint64_t, const Object*>;
  std::array<Entry, Leaf::kSplitCount> usual;
  std::vector<Entry> large(leaf.count() > usual.size() ? leaf.count() : 0);
  Entry* entries = large.empty() ? usual.data() : large.data();
  size_t n = 0;
  for (size_t i = 0; i < leaf.count(); ++i) {
    const uint64_t hash = leaf.at(i)->KeyHash(shared_.hash_seed);
    if (hash >= from) entries[n++] = {hash, leaf.at(i)};
  }
  std::sort(entries, entries + n, [](const Entry& a, const Entry& b) {
    return a.first != b.first ? a.first < b.first : a.second->key() < b.second->key();
  });
  for (size_t i = 0; i < n; ++i) {
    const LoadScope loads(LoadScope::Keep::kSome);
    if (!visit(*entries[i].second)) return false;
  }
  return true;
}

bool DbStripe::ForEachInSlot(uint16_t slot, uint64_t from,
                             FunctionRef<bool(const Object&)> visit) const {
  if (table(slot).count() == 0) return true;
  bool proceed = true;
  table(slot).ForEachLeaf(
      from, [&](uint64_t, const Leaf& leaf) { return proceed = VisitInOrder(leaf, from, visit); });
  return proceed;
}

void DbStripe::ForEachInOrder(const SlotMask& without,
                              FunctionRef<bool(const Object&)> visit) const {
  for (uint16_t slot = 0; slot < kSlotsPerStripe; ++slot) {
    if (!without[slot] && !ForEachInSlot(slot, 0, visit)) return;
  }
}

const Object* DbStripe::Nth(uint64_t n, const SlotMask& without) const {
  const Object* found = nullptr;
  for (size_t slot = 0; slot < kSlotsPerStripe; ++slot) {
    if (without[slot]) continue;
    const SlotTable& slot_table = At(slot).table;
    if (n >= slot_table.count()) {
      n -= slot_table.count();
      continue;
    }
    slot_table.ForEachLeaf(0, [&](uint64_t, const Leaf& leaf) {
      if (n >= leaf.count()) {
        n -= leaf.count();
        return true;
      }
      VisitInOrder(leaf, 0, [&](const Object& object) {
        found = &object;
        return n-- > 0;
      });
      return false;
    });
    return found;
  }
  return found;
}

void DbStripe::CollectDue(int64_t now_ms, size_t limit, const SlotMask& without,
                          std::vector<const Object*>* out) const {
  if (expiring() + expiring_hashes_ == 0) return;
  const uint32_t now_units = DueUnits(now_ms);
  for (size_t slot = 0; slot < kSlotsPerStripe; ++slot) {
    const std::atomic_ref due(At(slot).due);
    if (due.load(std::memory_order_relaxed) > now_units || without[slot]) continue;
    uint32_t slot_due = kNeverDue;
    bool whole = true;
    At(slot).table.ForEachLeaf(0, [&](uint64_t, const Leaf& leaf) {
      uint32_t leaf_due = leaf.min_due();
      if (leaf_due <= now_units) {
        for (size_t i = 0; i < leaf.count(); ++i) {
          if (!HasPassed(leaf.at(i)->due_at_ms(), now_ms)) continue;
          if (out->size() >= limit) return whole = false;
          out->push_back(leaf.at(i));
        }
        leaf_due = leaf.RecomputeMinDue();
      }
      slot_due = std::min(slot_due, leaf_due);
      return true;
    });
    if (!whole) return;
    due.store(slot_due, std::memory_order_relaxed);
  }
}

void DbStripe::Sample(size_t count, bool expiring, const SlotMask& without, Random& random,
                      FunctionRef<void(const Object&)> visit) const {
  const auto keys = [&](size_t slot) { return without[slot] ? 0 : KeysIn(slot, expiring); };
  // Weight the random choice of the first slot by its key count, because a hash tag can put most
  // keys into one slot. Each slot on the way is a cache miss, so count from the nearer end.
  const uint64_t total = Count(expiring, without);
  uint64_t rank = random.Below(total);
  size_t begin = 0;
  if (rank < total / 2) {
    while (rank >= keys(begin)) rank -= keys(begin++);
  } else {
    begin = kSlotsPerStripe - 1;
    for (rank = total - 1 - rank; rank >= keys(begin);) rank -= keys(begin--);
  }
  const uint64_t from = random.Next();

  // A small database has only a few keys per slot, so prefetch the leaves of several slots
  // together.
  std::array<const Leaf*, 32> leaves{};
  for (size_t slot = begin, found = 0, ahead = 0;
       slot < kSlotsPerStripe && ahead < count && found < leaves.size(); ++slot) {
    if (keys(slot) == 0) continue;
    ahead += keys(slot);
    if (const Leaf* const leaf = At(slot).table.LeafFor(from)) (leaves[found++] = leaf)->Prefetch();
  }

  for (size_t passed = 0; passed < kSlotsPerStripe && count > 0; ++passed) {
    const size_t slot = (begin + passed) % kSlotsPerStripe;
    if (keys(slot) == 0) continue;
    At(slot).table.ForEachLeaf(from, [&](uint64_t, const Leaf& leaf) {
      if (leaf.count() == 0 || (expiring && leaf.min_due() == kNeverDue)) return true;
      // Only the headers are ranked.
      for (size_t i = 0; i < leaf.count(); ++i) __builtin_prefetch(leaf.at(i));
      size_t at = random.Below(leaf.count());
      for (size_t i = 0; i < leaf.count() && count > 0; ++i) {
        const Object& object = *leaf.at(at);
        if (++at == leaf.count()) at = 0;
        if (expiring && !object.has_expiry()) continue;
        visit(object);
        --count;
      }
      return count > 0;
    });
  }
}

}  // namespace kiwi::keyspace
