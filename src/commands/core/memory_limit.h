// The limits at which a write that adds data is refused, and their errors.
#pragma once

#include <cstdint>
#include <string_view>

namespace kiwi::commands {

// The quota of the protected databases counts as the limit of which it is a share.
enum class MemoryLimit : uint8_t { kMaxmemory, kTierMemory };

// Clients recognise these errors by the beginning of Redis's text.
constexpr std::string_view OutOfMemoryError(MemoryLimit limit) {
  return limit == MemoryLimit::kMaxmemory
             ? "OOM command not allowed when used memory > 'maxmemory'."
             : "OOM command not allowed when used memory > 'storage.tier-memory'.";
}

}  // namespace kiwi::commands
