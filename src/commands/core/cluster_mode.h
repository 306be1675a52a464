// The rules that cluster-enabled adds to commands. They hold for plain commands, in transactions
// and in scripts.
#pragma once

#include <string_view>

#include "commands/core/command.h"

namespace kiwi::commands {

inline constexpr int kNoSlot = -1;

// Merges the hash slots of the call's keys into *slot, which starts as kNoSlot. Returns false if
// the keys and *slot do not all name the same slot.
bool MergeSlots(const Command& command, Args args, int* slot);

// The reply to a command whose slot is being handed over and that cannot wait any longer.
inline constexpr std::string_view kSlotMovingError =
    "TRYAGAIN A hash slot is being moved between shards";

// Returns true for FLUSHALL and the other commands that change whole databases.
inline bool ChangesAllSlots(const Command& command) {
  return command.Is(kAllStripes) && command.Is(kWrite) && !command.Is(kInternal) &&
         command.spec->group == Group::kServer && (command.spec->categories & kCatKeyspace) != 0;
}

// Returns true if this shard serves the slots of all keys of the call. The caller holds a stripe.
bool ServesKeys(const keyspace::Keyspace& keyspace, const Command& command, Args args);

// Returns the error for a call that cluster mode forbids, or an empty string. Forbidden calls use a
// database other than 0, or keys that no argument names. The arity must have been checked.
inline std::string_view ClusterModeError(const Command& command, Args args) {
  return command.spec->cluster_mode_error == nullptr ? std::string_view()
                                                     : command.spec->cluster_mode_error(args);
}

}  // namespace kiwi::commands
