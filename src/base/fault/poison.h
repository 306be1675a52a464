// Makes chosen commands hang or crash every node that applies them, to rehearse the recovery in
// docs/guides/recover.md.
#pragma once

#include <atomic>
#include <span>
#include <string_view>

namespace kiwi::fault {

inline std::atomic<bool> g_poison_enabled{false};

// Makes this process call RunPoison for every command that it applies.
inline void EnablePoison() { g_poison_enabled = true; }
inline bool PoisonEnabled() { return g_poison_enabled.load(std::memory_order_relaxed); }

// Hangs or crashes the process if an argument is "poison:" followed by hang, spin, segfault,
// stack-overflow, failed-check, bad-alloc, kill or leak. "kill" imitates the kernel's OOM killer,
// and "leak" first fills 256 MB in about a second.
void RunPoison(std::span<const std::string_view> args);

}  // namespace kiwi::fault
