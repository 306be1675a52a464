#include "commands/core/cluster_mode.h"

#include <algorithm>
#include <vector>

#include "base/hash.h"
#include "keyspace/slot_states.h"

namespace kiwi::commands {

bool MergeSlots(const Command& command, Args args, int* slot) {
  thread_local std::vector<int> positions;
  positions.clear();
  // Malformed arguments pass here, because the handler reports the syntax error.
  if (!CommandTable::KeyPositions(command, args, &positions)) return true;
  for (const int i : positions) {
    const int key_slot = KeySlot(args[static_cast<size_t>(i)]);
    if (*slot != kNoSlot && *slot != key_slot) return false;
    *slot = key_slot;
  }
  return true;
}

bool ServesKeys(const keyspace::Keyspace& keyspace, const Command& command, Args args) {
  const keyspace::SlotStates& slots = keyspace.slots();
  if (!slots.sharded()) return true;
  const auto served = [&](int i) { return slots.serves(KeySlot(args[static_cast<size_t>(i)])); };
  const CommandSpec& spec = *command.spec;
  if (spec.find_keys == nullptr && spec.keys.first == 1 && spec.keys.last == 1 && args.size() > 1)
    return served(1);
  thread_local std::vector<int> positions;
  positions.clear();
  // Malformed arguments pass here, because the handler reports the syntax error.
  return !CommandTable::KeyPositions(command, args, &positions) ||
         std::ranges::all_of(positions, served);
}

}  // namespace kiwi::commands
