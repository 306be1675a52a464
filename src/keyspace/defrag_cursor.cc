#include "keyspace/defrag_cursor.h"

#include <utility>

#include "keyspace/body.h"
#include "keyspace/impl.h"
#include "keyspace/tier/stub.h"

namespace kiwi::keyspace {

namespace {

// A body cannot move by itself, so a small one is replaced by a clone. The header of a larger body
// is too small a share of it to matter.
void DefragHeader(Object& object, Mover& mover) {
  constexpr size_t kClonedBytesMax = 32 << 10;
  Body* const body = object.body();
  if (body->memory_bytes() > kClonedBytesMax || !mover.Wants(body)) return;
  const BodyRef old(body);
  mover.Spend(body->allocation_count());
  object.set_body(body->Clone(body->home()));
}

}  // namespace

bool DefragCursor::WalkLeaf(DbStripe& keys, Leaf& leaf, Mover& mover) {
  for (; object_ < leaf.count(); ++object_) {
    if (mover.spent()) return false;
    Object* object = leaf.at(object_);
    mover.Block(object, object->node_bytes());
    leaf.set(object_, object);
    const size_t part = std::exchange(part_, 0);
    const bool cold = object->cold();
    if (cold) {
      std::atomic<Object*>& copy = object->stub().copy;
      object = copy.load();
      if (object == nullptr) continue;
      mover.Block(object, object->node_bytes());
      copy = object;
    }
    if (!object->has_body() || object->body()->shared()) continue;
    const auto before = static_cast<int64_t>(object->memory_bytes());
    if (part == 0) DefragHeader(*object, mover);
    mover.BeginValue(part);
    object->body()->Defrag(mover);
    const int64_t grown = static_cast<int64_t>(object->memory_bytes()) - before;
    cold ? keys.AddColdBytes(-grown) : keys.AddBytes(static_cast<uint16_t>(slot_), grown);
    part_ = mover.next_part();
    if (part_ != 0) return false;
  }
  object_ = part_ = 0;
  return true;
}

bool DefragCursor::Step(Keyspace& keyspace, IsSparse is_sparse) {
  constexpr size_t kBlocksPerStep = 256;
  const int stripe = slot_ / kSlotsPerStripe;
  const StripeLock lock(keyspace, StripeSet::OfSlot(slot_), LockMode::kExclusive, MayBlock::kNo);
  if (!lock.held()) return true;
  DbStripe* const keys =
      db_ < keyspace.databases() ? keyspace.impl().FindStripe(db_, stripe) : nullptr;
  Mover mover(is_sparse, kBlocksPerStep);
  for (; slot_ / kSlotsPerStripe == stripe; ++slot_, hash_ = 0) {
    if (keys == nullptr) continue;
    bool whole = true;
    SlotTable& table = keys->table(static_cast<uint16_t>(slot_));
    table.ForEachLeaf(hash_, [&](uint64_t first_hash, Leaf& leaf) {
      hash_ = first_hash;
      whole = !mover.spent() && WalkLeaf(*keys, leaf, mover);
      if (whole) table.Defrag(first_hash, mover);
      return whole;
    });
    if (!whole) return true;
  }
  if (slot_ < kSlotCount) return true;
  slot_ = 0;
  db_ = db_ + 1 < keyspace.databases() ? db_ + 1 : 0;
  return db_ != 0;
}

}  // namespace kiwi::keyspace
