// A storage backend. OpenBackend, the choices of the option storage.backend, --print-config and the
// contract test all read the list in Backends().
#pragma once

#include <memory>
#include <span>
#include <string_view>

#include "base/status.h"
#include "storage/kv/backend.h"
#include "storage/kv/backend_options.h"

namespace kiwi::storage {

struct BackendKind {
  std::string_view name;
  // The directory in BackendOptions exists when it is called.
  Result<std::unique_ptr<Backend>> (*open)(const BackendOptions& options);
  bool on_disk = true;   // false: stores nothing, and needs no directory
  bool fault_fs = true;  // works on a FaultInjectionFs, so that faults can be injected
};

// backends.cc lists the backends of kiwi-server. A program that defines this function itself is
// linked with its own list instead, as in examples/storage_lmdb.
std::span<const BackendKind> Backends();

}  // namespace kiwi::storage
