#include "commands/core/key_access.h"

namespace kiwi::commands {
namespace {

// Returns the flags of the key specification that covers argument `position`. Falls back to the
// last specification if none does.
uint16_t KeyFlagsAt(std::span<const KeySpec> specs, int position, int argc) {
  for (const KeySpec& key_spec : specs) {
    if (key_spec.unknown || !key_spec.keyword.empty()) continue;
    const int last = key_spec.last < 0 ? argc + key_spec.last : key_spec.begin + key_spec.last;
    if (position >= key_spec.begin && position <= last &&
        (position - key_spec.begin) % key_spec.step == 0) {
      return key_spec.flags;
    }
  }
  return specs.back().flags;
}

}  // namespace

bool FindKeyUses(const Command& command, Args args, std::vector<KeyUse>* uses) {
  // Reused to avoid an allocation, because ACL calls this for every command of a restricted user.
  thread_local std::vector<int> positions;
  positions.clear();
  const bool found = CommandTable::KeyPositions(command, args, &positions);
  const std::span<const KeySpec> specs = command.spec->key_specs;
  for (const int position : positions) {
    uint16_t flags = command.spec->key_flags;
    if (command.spec->key_flags_of != nullptr) {
      flags = command.spec->key_flags_of(args);
    } else if (!specs.empty()) {
      flags = KeyFlagsAt(specs, position, static_cast<int>(args.size()));
    }
    uses->push_back({.position = position, .flags = flags});
  }
  return found;
}

}  // namespace kiwi::commands
