#include "shard/core/state.h"

#include <algorithm>

namespace kiwi::shard {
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

// Only the owner raises a slot's epoch, and only after the next owner has synced that it is ready.
// A source that was rolled back together with its witness may reuse an epoch; the directory of
// shard 1 then decides.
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

}  // namespace kiwi::shard
