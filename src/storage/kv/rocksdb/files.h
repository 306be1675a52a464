// File systems for RocksDB.
#pragma once

#include <rocksdb/file_system.h>

#include <memory>

#include "storage/fs/fault_injection_fs.h"
#include "storage/kv/wal_order.h"

namespace kiwi::storage {

// Returns the operating system's files, with the hooks of storage/fs/file_faults.h. `cold` is true
// for the cold store.
std::shared_ptr<rocksdb::FileSystem> NewRocksSystemFiles(bool cold);

// Returns a file system that stores RocksDB's files in `fault_fs`, which must outlive it. The file
// system is valid until the next FaultInjectionFs::Crash.
std::shared_ptr<rocksdb::FileSystem> NewRocksFaultFiles(FaultInjectionFs* fault_fs);

// Extends `target` so that write-ahead logs become durable in order (wal_order.h), and a MANIFEST's
// name is durable before CURRENT refers to it.
std::shared_ptr<rocksdb::FileSystem> NewRocksOrderedWals(
    const std::shared_ptr<rocksdb::FileSystem>& target, std::shared_ptr<WalOrder> order);

}  // namespace kiwi::storage
