// Faults of this node's search indexes, which FAULT.INJECT switches on for tests.
#pragma once

#include <atomic>

namespace kiwi::fault {

inline std::atomic<bool> g_stale_index{false};      // Changed keys are not queued.
inline std::atomic<bool> g_stalled_indexer{false};  // The indexer neither builds nor takes keys.

}  // namespace kiwi::fault
