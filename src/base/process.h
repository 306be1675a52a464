// Process-wide operations: controlling the allocator, and hiding secrets from `ps`.
#pragma once

#include <span>
#include <string>
#include <string_view>

namespace kiwi {

// --- memory ---

// Returns the allocator's free pages to the system. Thread-safe. Takes time proportional to the
// memory freed since the last call.
void ReleaseFreeMemory();
// Returns the free blocks that the allocator caches for the calling thread, up to about a megabyte.
// The allocator trims that cache only while the thread allocates, so an idle thread would keep it.
// Takes microseconds.
void ReleaseThreadCache();

// --- the process list ---
//
// Removes secrets from what `ps` and /proc show of this process. Call these functions before
// threads start.

// The text shown instead of a secret argument. One byte long, so that it fits in place of any
// secret.
inline constexpr std::string_view kMaskedArgument = "*";

// Overwrites each argument of main() in `argv` with the text at the same index in `shown`. A text
// that is longer than its argument is truncated.
void OverwriteArguments(std::span<char*> argv, std::span<const std::string> shown);

// Returns the value of an environment variable, or "" if it is not set, and hides that value from
// `ps` and /proc. The variable stays set for getenv() and exec().
std::string ReadSecretVariable(const std::string& name);

}  // namespace kiwi
