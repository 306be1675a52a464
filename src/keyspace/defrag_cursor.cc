#include "keyspace/defrag_cursor.h"

#include "keyspace/impl.h"

namespace kiwi::keyspace {

bool DefragCursor::Step(Keyspace& keyspace, Move move) {
  constexpr int kObjectsPerStep = 256;
  const int stripe = slot_ / kSlotsPerStripe;
  const StripeLock lock(keyspace, StripeSet::OfSlot(slot_), LockMode::kExclusive, MayBlock::kNo);
  if (!lock.held()) return true;
  DbStripe* const keys =
      db_ < keyspace.databases() ? keyspace.impl().FindStripe(db_, stripe) : nullptr;
  int64_t left = kObjectsPerStep;
  for (; slot_ / kSlotsPerStripe == stripe; ++slot_, hash_ = 0) {
    if (keys == nullptr) continue;
    bool whole = true;
    keys->table(static_cast<uint16_t>(slot_))
        .ForEachLeaf(hash_, [&](uint64_t first_hash, Leaf& leaf) {
          hash_ = first_hash;
          if (left <= 0) return whole = false;
          left -= static_cast<int64_t>(leaf.count()) + 1;
          for (size_t i = 0; i < leaf.count(); ++i)
            leaf.set(i, static_cast<Object*>(move(leaf.at(i), leaf.at(i)->node_bytes())));
          return true;
        });
    if (!whole) return true;
  }
  if (slot_ < kSlotCount) return true;
  slot_ = 0;
  db_ = db_ + 1 < keyspace.databases() ? db_ + 1 : 0;
  return db_ != 0;
}

}  // namespace kiwi::keyspace
