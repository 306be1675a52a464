// Finds the tables that a failed or interrupted flush or compaction of LevelDB has left behind.
#pragma once

#include <string>
#include <vector>

#include "storage/fs/disk_files.h"

namespace kiwi::storage {

// Returns the tables that no edit of the MANIFEST names. Returns none if that is in doubt: there are
// several MANIFESTs, it is damaged, or a table that it needs is missing. They may be removed only while
// the database is closed, and after CheckBeforeRecovery has found that no writes are missing.
std::vector<std::string> FindLeftoverTables(const DiskFiles& files);

}  // namespace kiwi::storage
