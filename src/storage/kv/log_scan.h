// Reads a log file of RocksDB or LevelDB (write-ahead log or MANIFEST; both engines use the same
// format). Distinguishes damage from an incomplete write at the end of the file, which a crash
// causes and which was never acknowledged.
//
// The engines cannot do this reliably. If a damaged length makes a record seem longer than the
// file, both assume an incomplete write and silently drop everything from there on, even
// acknowledged writes. A zeroed header makes RocksDB skip a whole block.
//
// Format: blocks of 32 KiB, which records do not cross. A record has a masked CRC-32C (4 bytes) of
// type and payload, the length (2), the type (1: whole, 2: first piece, 3: middle, 4: last) and the
// payload. Fewer than 7 bytes at the end of a block are zeros.
//
// The end of a file counts as an incomplete write only if it can be one: the file ends before its
// last record does, or sectors of it are zeros (they never reached the disk), and nothing valid
// follows. A complete last record with a wrong checksum is damage. So is a record that would be
// complete if its length matched the end of the file. If valid records follow such zeros, only the
// caller can know whether they had been synced (LogScan::gap).
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "base/function_ref.h"

namespace kiwi::storage {

struct LogScan {
  enum class Verdict { kWhole, kTornTail, kDamaged };
  Verdict verdict = Verdict::kWhole;
  uint64_t valid_end = 0;  // end of the last complete record
  uint64_t offset = 0;     // start of the incomplete write or of the damage
  std::string what;        // description for the error message
  // Start of the zeros in the record at `offset`, if they look like a sector that was not written.
  std::optional<uint64_t> gap;
};

// For files that are only appended to. Calls `visit` with each complete record, assembled from its
// pieces and truncated to `prefix` bytes.
LogScan ScanLog(std::string_view file, size_t prefix, FunctionRef<void(std::string_view)> visit);

}  // namespace kiwi::storage
