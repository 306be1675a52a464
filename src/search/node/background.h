// Helpers of the indexer and the merger, whose threads start with the first index.
#pragma once

#include <cstdint>
#include <functional>

#include "base/runtime/service.h"

namespace kiwi::search {

// Has `thread` call `round`, which returns the pause until its next call. Starts the thread if
// necessary. If that fails, call this again later.
void WakeForRound(runtime::Service& thread, std::function<runtime::Duration()> round);

// Returns true if the machine and the control group have `bytes` to spare, beyond a reserve. Reads
// files of the kernel.
bool MachineHasRoom(uint64_t bytes);

}  // namespace kiwi::search
