// File environments for LevelDB.
#pragma once

#include <leveldb/env.h>

#include <memory>
#include <string>

#include "storage/fs/fault_injection_fs.h"
#include "storage/kv/backend.h"
#include "storage/kv/wal_order.h"

namespace kiwi::storage {

// Returns an environment that stores LevelDB's files in `fault_fs`, which must outlive it. The
// environment is valid until the next FaultInjectionFs::Crash.
std::unique_ptr<leveldb::Env> NewLevelFaultEnv(FaultInjectionFs* fault_fs);

// Wraps `options.fault_fs`, or the operating system's files if it is null, and adds guarantees that
// LevelDB lacks:
//
// - Write-ahead logs become durable in order (wal_order.h).
// - Creating or renaming a file makes its name durable. LevelDB syncs the directory only after it
//   has appended the name to the MANIFEST, so a power cut could keep the edit and lose the file.
// - Tables are read rather than memory-mapped, so that a failing disk causes an error instead of
//   SIGBUS.
//
// `order` must outlive the environment.
std::unique_ptr<leveldb::Env> NewLevelEnv(const BackendOptions& options, WalOrder* order);

// Converts a LevelDB status. Recognises a full disk by the text "No space left on device", since
// LevelDB has no code for it.
Status FromLevel(const leveldb::Status& s);
leveldb::Status ToLevel(const Status& status);

}  // namespace kiwi::storage
