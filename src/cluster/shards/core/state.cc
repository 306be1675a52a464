#include "cluster/shards/core/state.h"

#include <algorithm>
#include <utility>

namespace kiwi::shards {

void Directory::Put(ShardInfo shard) {
  const auto at = std::ranges::lower_bound(shards, shard.id, {}, &ShardInfo::id);
  if (at == shards.end() || at->id != shard.id) {
    shards.insert(at, std::move(shard));
  } else {
    shard.draining = at->draining;
    *at = std::move(shard);
  }
}

void Directory::Merge(Directory other) {
  if (other.version > version) std::swap(*this, other);
  slots.Merge(other.slots);
  for (ShardInfo& shard : other.shards) {
    const ShardInfo* const listed = Find(shard.id);
    if (listed != nullptr ? shard.generation > listed->generation : shard.id > last_id)
      Put(std::move(shard));
  }
  last_id = std::max(last_id, other.last_id);
}

namespace {

SlotSet SlotsInPhase(const std::vector<Migration>& migrations, Phase phase) {
  SlotSet slots;
  for (const Migration& migration : migrations) {
    if (migration.phase == phase) slots = slots | migration.slots;
  }
  return slots;
}

}  // namespace

bool ShardState::migrating() const {
  return !std::ranges::all_of(exports, &Migration::ended) ||
         !std::ranges::all_of(imports, &Migration::ended);
}

SlotSet ShardState::Frozen() const { return SlotsInPhase(exports, Phase::kFrozen) & owned; }

SlotSet ShardState::Arriving() const { return SlotsInPhase(imports, Phase::kReady); }

// Only a slot's owner raises the slot's epoch, and only after the next owner has synced kReady. So
// this shard has lost log entries if `map` has a newer epoch for a slot that the shard owns, or if
// `map` gives the shard a new slot whose import is not in kReady. The same epoch can name different
// owners if a source was rolled back together with its witness; in that case shard 1's map wins.
bool ShardState::HasForgotten(const SlotMap& map) const {
  const SlotSet arriving = Arriving();
  for (int first = 0, last = 0; first < kSlotCount; first = last + 1) {
    const SlotMap::Run& ours = directory.slots.At(static_cast<uint16_t>(first));
    const SlotMap::Run& theirs = map.At(static_cast<uint16_t>(first));
    last = std::min(ours.range.last, theirs.range.last);
    const bool newer = theirs.epoch > ours.epoch;
    const bool rival =
        theirs.epoch == ours.epoch && theirs.owner != ours.owner && id != kFirstShard;
    if (!newer && !rival) continue;
    const SlotSet slots({static_cast<uint16_t>(first), static_cast<uint16_t>(last)});
    if (owned.Overlaps(slots) || (newer && theirs.owner == id && !arriving.Contains(slots)))
      return true;
  }
  return false;
}

}  // namespace kiwi::shards
