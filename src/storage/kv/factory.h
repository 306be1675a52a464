// Lists the storage backends of a program, and opens them by name.
#pragma once

#include <memory>
#include <span>
#include <string_view>

#include "base/status.h"
#include "storage/kv/backend.h"

namespace kiwi::storage {

// Describes one kind of storage backend. The list in Backends() drives OpenBackend, the valid
// values of storage.backend, --print-config and the contract test.
struct BackendKind {
  std::string_view name;
  // Opens the backend. OpenBackend has already created options.path.
  Result<std::unique_ptr<Backend>> (*open)(const BackendOptions& options);
  bool fault_fs = true;  // false: cannot run on a FaultInjectionFs
};

// Returns the available backends. backends.cc defines the list for kiwi-server. Another program can
// substitute its own list by defining this function itself, as examples/storage_lmdb does.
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

}  // namespace kiwi::storage
