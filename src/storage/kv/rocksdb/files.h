// File systems for RocksDB.
#pragma once

#include <rocksdb/file_system.h>

#include <memory>

#include "storage/fs/fault_injection_fs.h"
#include "storage/kv/wal_order.h"

namespace kiwi::storage {

// RocksDB's files on a FaultInjectionFs, which must outlive them. They are valid until its next
// simulated crash.
std::shared_ptr<rocksdb::FileSystem> NewRocksFaultFiles(FaultInjectionFs* fault_fs);

// Extends `target` so that write-ahead logs become durable in order (wal_order.h), and a MANIFEST
// before the CURRENT that names it.
std::shared_ptr<rocksdb::FileSystem> NewRocksOrderedWals(
    const std::shared_ptr<rocksdb::FileSystem>& target, std::shared_ptr<WalOrder> order);

}  // namespace kiwi::storage
