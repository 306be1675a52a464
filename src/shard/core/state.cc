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

void ShardState::MergeSlots(const SlotMap& map) {
  directory.slots.Merge(map);
  owned = owned & directory.slots.SlotsOf(id);
}

}  // namespace kiwi::shard
