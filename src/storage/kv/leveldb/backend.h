// Adapter of LevelDB 1.23 for the interface in backend.h. Opened through factory.h.
#pragma once

#include <memory>

#include "base/status.h"
#include "storage/kv/backend.h"
#include "storage/kv/backend_options.h"

namespace kiwi::storage {

Result<std::unique_ptr<Backend>> OpenLevelDb(const BackendOptions& options);

}  // namespace kiwi::storage
