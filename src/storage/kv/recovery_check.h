// Checks a RocksDB or LevelDB directory before the engine opens it, because the engines' own
// recovery silently accepts damage that loses acknowledged writes. Both engines use the same file
// names and log format.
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
  // Set if the invalid record at `offset` contains a run of zeros that looks like an unwritten
  // sector. Holds the file offset of those zeros.
  std::optional<uint64_t> gap;
};

// Scans an append-only log file. Calls `visit` with each complete record, assembled from its pieces
// and truncated to `prefix` bytes.
LogScan ScanLog(std::string_view file, size_t prefix, FunctionRef<void(std::string_view)> visit);

// --- the MANIFEST ---

// The number that precedes each field of a MANIFEST record (a version edit).
enum EditTag : uint16_t {
  kTagComparator = 1,
  kTagLogNumber = 2,
  kTagNextFileNumber = 3,
  kTagLastSequence = 4,
  kTagCompactPointer = 5,
  kTagDeletedTable = 6,
  kTagNewTable = 7,
  kTagPrevLogNumber = 9,
  // RocksDB only.
  kTagMinLogNumberToKeep = 10,
  kTagMaxColumnFamily = 203,
  kTagSafeToIgnore = 1 << 13,  // If this bit is set, the field is a length-prefixed string.
};

struct ManifestSummary {
  // Write-ahead logs below this number are no longer needed. For LevelDB, the log with this number
  // must exist.
  uint64_t log_number = 0;
  // Writes up to this sequence number are allowed to be absent from the write-ahead logs.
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

// Checks the directory. Returns kCorruption, with the file and offset, in these cases:
//
// - A write-ahead log or the MANIFEST is damaged, or a log other than the last one is incomplete.
// - CURRENT is missing, or does not name a MANIFEST.
// - The sequence numbers show that writes are missing between the tables and the logs, or between
//   two logs. This means that a log file was lost, or that the MANIFEST lost its last edit, which
//   recorded that the log's writes had moved to a table.
//
// Damage that a crash can cause is repaired by truncating the file durably. The last log is
// truncated at an incomplete write, or at a gap (zeroed sectors) that no sync note covers
// (wal_order.h). The MANIFEST is truncated at a gap if the logs contain every write made after the
// last edit before that gap.
//
// The caller must hold the directory's lock. `fault_fs` may be null.
Result<RecoveryCheck> CheckBeforeRecovery(const std::string& directory, FaultInjectionFs* fault_fs);

}  // namespace kiwi::storage
