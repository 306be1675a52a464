// Opens the durable log with the engine that the configuration names.
#pragma once

#include <cstdint>
#include <memory>
#include <string>

#include "base/status.h"
#include "raft/log/durable_log.h"
#include "storage/kv/backend.h"

namespace kiwi::raft {

struct OpenLogOptions {
  // backend.name selects the engine: "segments", "memory", or the name of a storage backend.
  storage::BackendOptions backend;
  uint64_t cache_bytes = uint64_t{16} << 20;    // payload bytes of the newest entries in memory
  uint64_t segment_bytes = uint64_t{16} << 20;  // segment file size (`segments` engine only)
  // Set this if the folder has held a log before. If that log is missing, the `segments` engine
  // then returns kCorruption instead of creating a new one.
  bool must_exist = false;
  std::string scratch_dir;  // for storage::OpenScratchFiles (`memory` engine only)
  std::shared_ptr<const storage::Keyring> keys = storage::Keyring::Plain();
  EntryVisitor visit = nullptr;  // Called only during the opening.
};

// Opens the log, creating its folder if necessary. Returns kConfig if the engine name is unknown,
// or if the folder holds another engine's log. Other errors come from SegmentLog::Open and
// storage::OpenBackend.
Result<std::unique_ptr<DurableLog>> OpenLog(const OpenLogOptions& options);

}  // namespace kiwi::raft
