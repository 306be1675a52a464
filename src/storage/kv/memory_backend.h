// An ordered map in memory with versions, which keep snapshots and iterators consistent. For tests,
// and for nodes whose data need not survive the process. Sync() and Flush() do nothing.
#pragma once

#include <memory>

#include "base/status.h"
#include "storage/kv/backend.h"
#include "storage/kv/backend_options.h"

namespace kiwi::storage {

Result<std::unique_ptr<Backend>> OpenMemory(const BackendOptions& options);

}  // namespace kiwi::storage
