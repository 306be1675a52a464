// Lists the storage backends of a program, and opens them by name.
#pragma once

#include <memory>
#include <span>
#include <string_view>

#include "base/status.h"
#include "storage/kv/backend.h"

namespace kiwi::storage {

// A storage backend. OpenBackend, the choices of the option storage.backend, --print-config and the
// contract test all read the list in Backends().
struct BackendKind {
  std::string_view name;
  // Opens the backend. If on_disk is set, OpenBackend has already created options.path.
  Result<std::unique_ptr<Backend>> (*open)(const BackendOptions& options);
  bool on_disk = true;   // false: stores nothing, and needs no directory
  bool fault_fs = true;  // false: cannot run on a FaultInjectionFs
};

// backends.cc lists the backends of kiwi-server. A program that defines this function itself is
// linked with its own list instead, as in examples/storage_lmdb.
std::span<const BackendKind> Backends();

// Opens the backend `options.name`. Errors:
//   kConfig         the name is unknown
//   kBusy           the directory is already open, in this process or another
//   kCorruption     the data are damaged; nothing was changed
//   kIo, kNoSpace   disk error
Result<std::unique_ptr<Backend>> OpenBackend(const BackendOptions& options);

// --- the built-in backends, which are opened through OpenBackend ---

Result<std::unique_ptr<Backend>> OpenRocksDb(const BackendOptions& options);
Result<std::unique_ptr<Backend>> OpenLevelDb(const BackendOptions& options);
// Opens an ordered, multi-version map in memory. The versions keep snapshots and iterators
// consistent. Meant for tests, and for nodes whose data need not outlive the process. Sync() and
// Flush() do nothing.
Result<std::unique_ptr<Backend>> OpenMemory(const BackendOptions& options);

}  // namespace kiwi::storage
