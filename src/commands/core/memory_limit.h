// The limits at which a write that adds data is refused, and their errors.
#pragma once

#include <cstdint>
#include <string>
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

// Returns the error for a database that has reached its limit in maxmemory-per-database.
inline std::string DatabaseFullError(int db) {
  return "OOM command not allowed when used memory > 'maxmemory-per-database' in database " +
         std::to_string(db) + ".";
}

// Returns the bit of `db` in a mask such as Keyspace::limited_databases, or 0 if it has none.
constexpr uint64_t BitOfDatabase(int db) { return db < 64 ? uint64_t{1} << db : 0; }

}  // namespace kiwi::commands
