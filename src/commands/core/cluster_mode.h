// The restrictions that cluster-enabled puts on commands. They also apply inside transactions and
// scripts.
#pragma once

#include <string_view>

#include "commands/core/command.h"

namespace kiwi::commands {

inline constexpr int kNoSlot = -1;

// Checks that all keys of the call hash to *slot, and returns false if they do not. If *slot is
// kNoSlot, the first key sets it, so one variable can track the slot of several calls.
bool MergeSlots(const Command& command, Args args, int* slot);

// The error for a command that has to wait for its slot to finish migrating, but cannot wait any
// longer.
inline constexpr std::string_view kSlotMovingError =
    "TRYAGAIN A hash slot is being moved between shards";

// Returns true for FLUSHALL and the other commands that change whole databases.
inline bool ChangesAllSlots(const Command& command) {
  return command.Is(kAllStripes) && command.Is(kWrite) && !command.Is(kInternal) &&
         command.spec->group == Group::kServer && (command.spec->categories & kCatKeyspace) != 0;
}

// Returns true if this shard serves the slots of all the call's keys. The caller must hold at least
// one stripe lock.
bool ServesKeys(const keyspace::Keyspace& keyspace, const Command& command, Args args);

// Returns an error message if cluster mode forbids the call, or else an empty string. A call is
// forbidden if it uses a database other than 0, or accesses keys that are not among its arguments.
// The arity must have been checked.
inline std::string_view ClusterModeError(const Command& command, Args args) {
  return command.spec->cluster_mode_error == nullptr ? std::string_view()
                                                     : command.spec->cluster_mode_error(args);
}

}  // namespace kiwi::commands
