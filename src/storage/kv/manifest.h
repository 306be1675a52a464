#pragma once

#include <cstdint>
#include <string_view>

namespace kiwi::storage {

struct ManifestSummary {
  // Write-ahead logs below this number are no longer needed. For LevelDB, the log with this number
  // must exist.
  uint64_t log_number = 0;
  // Writes up to this sequence number need not be in the logs.
  uint64_t last_sequence = 0;

  // Adds a record, which is a version edit. Call it for all records, in order.
  void Take(std::string_view record);
};

}  // namespace kiwi::storage
