// Opens a backend by its name. All users of a backend call this function.
#pragma once

#include <memory>

#include "base/status.h"
#include "storage/kv/backend.h"
#include "storage/kv/backend_options.h"

namespace kiwi::storage {

// kConfig: unknown backend. kBusy: the directory is open in another process, or in another instance
// of this one. kCorruption: the damage is named, and nothing was changed. kIo, kNoSpace: disk
// error.
Result<std::unique_ptr<Backend>> OpenBackend(const BackendOptions& options);

}  // namespace kiwi::storage
