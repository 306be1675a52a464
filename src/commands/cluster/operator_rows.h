// Flags for the rows of Kiwi's own commands for operators, RAFT.* and SHARD.
#pragma once

#include <cstdint>
#include <string_view>

#include "commands/core/command.h"

namespace kiwi::commands {

// These commands may wait, and so run on workers. They need data, which a removed node still has.
inline constexpr uint32_t kWithData = kAdmin | kNoScript | kNoAsyncLoading | kNoMulti | kStale;
// These commands answer from memory.
inline constexpr uint32_t kAtOnce = kLoading | kStale | kNoScript;

inline constexpr std::string_view kReplicated = "Waits until the change is replicated";

}  // namespace kiwi::commands
