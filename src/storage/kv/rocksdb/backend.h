// Adapter of RocksDB 7.8 for the interface in backend.h. Opened through factory.h.
#pragma once

#include <memory>

#include "base/status.h"
#include "storage/kv/backend.h"
#include "storage/kv/backend_options.h"

namespace kiwi::storage {

Result<std::unique_ptr<Backend>> OpenRocksDb(const BackendOptions& options);

}  // namespace kiwi::storage
