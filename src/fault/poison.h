// Plants commands that stop every node that applies them, to practise docs/guides/poison.md.
#pragma once

#include <atomic>
#include <span>
#include <string_view>

namespace kiwi::fault {

inline std::atomic<bool> g_poison_enabled{false};

// Makes all applied commands of this process pass through RunPoison.
inline void EnablePoison() { g_poison_enabled = true; }
inline bool PoisonEnabled() { return g_poison_enabled.load(std::memory_order_relaxed); }

// Never returns if one of the arguments is "poison:" followed by hang, spin, segfault, stack-overflow, failed-check,
// bad-alloc or kill. The last one acts like the kernel when memory runs out.
void RunPoison(std::span<const std::string_view> args);

}  // namespace kiwi::fault
