#include "keyspace/defrag_cursor.h"

#include "keyspace/impl.h"

namespace kiwi::keyspace {

bool DefragCursor::WalkLeaf(Leaf& leaf, MoveBlock move, int64_t* left) {
  const auto counted = [&](void* block, size_t size) {
    --*left;
    return move(block, size);
  };
  while (object_ < leaf.count()) {
    if (*left <= 0) return false;
    auto* const object =
        static_cast<Object*>(counted(leaf.at(object_), leaf.at(object_)->node_bytes()));
    leaf.set(object_, object);
    Body* const body = object->body();
    element_ = body == nullptr || body->shared() ? 0 : body->Defrag(element_, counted);
    if (element_ == 0) ++object_;
  }
  object_ = element_ = 0;
  return true;
}

bool DefragCursor::Step(Keyspace& keyspace, MoveBlock move) {
  constexpr int kBlocksPerStep = 256;
  const int stripe = slot_ / kSlotsPerStripe;
  const StripeLock lock(keyspace, StripeSet::OfSlot(slot_), LockMode::kExclusive, MayBlock::kNo);
  if (!lock.held()) return true;
  DbStripe* const keys =
      db_ < keyspace.databases() ? keyspace.impl().FindStripe(db_, stripe) : nullptr;
  int64_t left = kBlocksPerStep;
  for (; slot_ / kSlotsPerStripe == stripe; ++slot_, hash_ = 0) {
    if (keys == nullptr) continue;
    bool whole = true;
    keys->table(static_cast<uint16_t>(slot_))
        .ForEachLeaf(hash_, [&](uint64_t first_hash, Leaf& leaf) {
          hash_ = first_hash;
          if (left <= 0) return whole = false;
          --left;
          return whole = WalkLeaf(leaf, move, &left);
        });
    if (!whole) return true;
  }
  if (slot_ < kSlotCount) return true;
  slot_ = 0;
  db_ = db_ + 1 < keyspace.databases() ? db_ + 1 : 0;
  return db_ != 0;
}

}  // namespace kiwi::keyspace
