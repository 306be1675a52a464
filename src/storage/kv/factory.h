#pragma once

#include <memory>

#include "base/status.h"
#include "storage/kv/backend.h"
#include "storage/kv/backend_options.h"

namespace kiwi::storage {

// Opens the backend `options.name`. Errors:
//   kConfig         the name is unknown
//   kBusy           the directory is already open, in this process or another
//   kCorruption     the data are damaged; nothing was changed
//   kIo, kNoSpace   disk error
Result<std::unique_ptr<Backend>> OpenBackend(const BackendOptions& options);

}  // namespace kiwi::storage
