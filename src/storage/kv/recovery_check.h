// Checks a directory of RocksDB or LevelDB before the engine opens it, because the engines' own
// recovery tolerates damage that loses acknowledged writes. Both use the same file names and log
// format.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/function_ref.h"
#include "base/status.h"
#include "storage/fs/fault_injection_fs.h"

namespace kiwi::storage {

// --- log files ---
//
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

struct LogScan {
  enum class Verdict { kWhole, kTornTail, kDamaged };
  Verdict verdict = Verdict::kWhole;
  uint64_t valid_end = 0;  // end of the last complete record
  uint64_t offset = 0;     // start of the incomplete write or of the damage
  std::string what;        // description for the error message
  // Set if the invalid record at `offset` contains zeros that look like an unwritten sector: their
  // offset in the file.
  std::optional<uint64_t> gap;
};

// Scans an append-only log file. Calls `visit` with each complete record, assembled from its pieces
// and truncated to `prefix` bytes.
LogScan ScanLog(std::string_view file, size_t prefix, FunctionRef<void(std::string_view)> visit);

// --- the MANIFEST ---

struct ManifestSummary {
  // Write-ahead logs below this number are no longer needed. For LevelDB, the log with this number
  // must exist.
  uint64_t log_number = 0;
  // Writes up to this sequence number need not be in the logs.
  uint64_t last_sequence = 0;

  // Updates the summary from one MANIFEST record (a version edit). Call it for all records, in
  // order.
  void Take(std::string_view record);
};

// --- the check ---

struct RecoveryCheck {
  bool is_new = true;  // there is no database yet
  ManifestSummary manifest;
  std::vector<std::string> files;
};

// Returns kCorruption with file and offset for:
//   - damage in a write-ahead log or in the MANIFEST, or an incomplete log that is not the last;
//     a gap in the MANIFEST is cut off if the logs hold all writes since the edits before it;
//   - a missing CURRENT, or one that names no MANIFEST;
//   - missing writes between the tables and the logs, or between two logs, according to their
//     sequence numbers: either a log file was lost, or the last edit of the MANIFEST, which moved
//     its writes into a table.
//
// Durably truncates the last log at an incomplete write, or at a gap that no sync note covers
// (wal_order.h). The caller must hold the directory's lock. `fault_fs` may be null.
Result<RecoveryCheck> CheckBeforeRecovery(const std::string& directory, FaultInjectionFs* fault_fs);

}  // namespace kiwi::storage
