#include "keyspace/defrag_cursor.h"

#include <algorithm>
#include <utility>

#include "base/clock.h"
#include "base/log.h"
#include "base/process.h"
#include "keyspace/body.h"
#include "keyspace/impl.h"
#include "keyspace/tier/stub.h"

namespace kiwi::keyspace {

namespace {

constexpr uint64_t kNoBackoffPercent = 96;
// A walk gains little if it frees less than one part in this many of the memory limit.
constexpr uint64_t kGoodGainDivisor = 16;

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

bool DefragCursor::Step(Keyspace& keyspace, IsSparse is_sparse, MayBlock may_block) {
  const StripeSet stripe = StripeSet::OfSlot(slot_);
  const StripeLock lock(keyspace, stripe, LockMode::kExclusive, may_block);
  return !lock.held() || StepWithin(stripe, keyspace, is_sparse);
}

bool DefragCursor::StepWithin(StripeSet held, Keyspace& keyspace, IsSparse is_sparse) {
  constexpr size_t kBlocksPerStep = 256;
  const int stripe = slot_ / kSlotsPerStripe;
  const bool visits =
      db_ < keyspace.databases() && (held.bits() & StripeSet::Of(stripe).bits()) != 0;
  DbStripe* const keys = visits ? keyspace.impl().FindStripe(db_, stripe) : nullptr;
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

InlineDefrag& InlineDefrag::Of(Keyspace& keyspace) { return *keyspace.impl().inline_defrag; }

void InlineDefrag::AfterWrite(StripeSet held) {
  if (SpendCredit()) Measure(/*between_records=*/false);
  if (!due_) return;
  Walk([&](DefragCursor& cursor, IsSparse moves) {
    return cursor.StepWithin(held, keyspace_, moves);
  });
}

void InlineDefrag::AfterRecord(MayBlock may_block) {
  if (SpendCredit()) Measure(/*between_records=*/true);
  if (!due_ || may_block == MayBlock::kNo) return;
  Walk([&](DefragCursor& cursor, IsSparse moves) {
    return cursor.Step(keyspace_, moves, may_block);
  });
}

// Each hole goes with an allocation of similar size. Threads take turns as the applier.
bool InlineDefrag::SpendCredit() {
  thread_local uint64_t seen = 0;
  const uint64_t allocated = memory::BytesAllocatedByThread();
  credit_bytes_ -= static_cast<int64_t>(allocated - std::exchange(seen, allocated));
  return credit_bytes_ < 0;
}

void InlineDefrag::Measure(bool between_records) {
  memory::Usage usage = memory::ReadUsage();
  // The distance between the point at which writes stop and kUsablePercent.
  const uint64_t margin = usage.limit_bytes / 32;
  // If all values of a slab move, they leave no hole, but the allocator keeps its pages for a
  // while.
  if (usage.BytesBelow(memory::kUsablePercent) <= margin) {
    ReleaseFreeMemory();
    usage = memory::ReadUsage();
  }
  const uint64_t free = usage.BytesBelow(memory::kUsablePercent);
  credit_bytes_ = static_cast<int64_t>(std::max(free, margin) / 8);

  // While writes are admitted, the background task has time for the holes of earlier records.
  const memory::AllocatorStats now = memory::ReadAllocator();
  if (!baseline_ || (between_records && free > margin)) baseline_ = now;
  // Deletions leave holes too, but take no new pages.
  hole_bytes_ = std::min(now.wasted() - std::min(now.wasted(), baseline_->wasted()),
                         now.active - std::min(now.active, baseline_->active));
  if (free > 2 * margin) backoff_hole_bytes_ = 0;
  // Within a record, more holes would make the apply watchdog take it for one that exhausts memory.
  const bool backs_off = between_records && hole_bytes_ < backoff_hole_bytes_ &&
                         usage.BytesAbove(kNoBackoffPercent) == 0;
  due_ = hole_bytes_ >= std::max(free, margin / 2) && !backs_off;
}

// The allocator fills the oldest holes first, so one walk that moves every block beside a hole
// empties the newer slabs. The thread's cache would hand out their blocks again.
void InlineDefrag::Walk(FunctionRef<bool(DefragCursor&, IsSparse)> step) {
  const uint64_t wasted = memory::ReadAllocator().wasted();
  const uint64_t begin = Ticks::Now();
  memory::UseThreadCache(false);
  const auto beside_hole = [](const void* block) { return memory::FreeShareOfSlab(block) > 0; };
  for (DefragCursor cursor; step(cursor, beside_hole);) {
  }
  memory::UseThreadCache(true);
  ReleaseFreeMemory();
  baseline_ = memory::ReadAllocator();
  const uint64_t gained = wasted - std::min(wasted, baseline_->wasted());
  if (gained < memory::LimitBytes() / kGoodGainDivisor) backoff_hole_bytes_ = 2 * hole_bytes_;
  due_ = false;
  KIWI_LOG(kWarn,
           "writes waited for defragmentation, because memory is short ms={} "
           "wasted_bytes_before={} wasted_bytes={}",
           Ticks::ToNs(begin, Ticks::Now()) / 1'000'000, wasted, baseline_->wasted());
}

}  // namespace kiwi::keyspace
