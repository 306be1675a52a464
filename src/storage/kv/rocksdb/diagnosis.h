// RocksDB blames the MANIFEST for some kinds of damage in its tables. This function finds the
// damaged table.
#pragma once

#include <rocksdb/options.h>

#include <string>

#include "storage/fs/disk_files.h"

namespace kiwi::storage {

// Returns the path of the first table in the directory that cannot be opened or has a wrong
// checksum; empty if there is none. Reads every table, so call it only after an error.
std::string FindDamagedTable(const rocksdb::Options& options, const DiskFiles& files);

}  // namespace kiwi::storage
