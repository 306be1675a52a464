#pragma once

namespace kiwi {

// Returns the allocator's free pages to the system. Thread-safe. Takes time proportional to the
// memory freed since the last call.
void ReleaseFreeMemory();

}  // namespace kiwi
