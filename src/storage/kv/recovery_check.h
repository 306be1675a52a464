#pragma once

#include <string>
#include <vector>

#include "base/status.h"
#include "storage/fs/fault_injection_fs.h"
#include "storage/kv/manifest.h"

namespace kiwi::storage {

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
