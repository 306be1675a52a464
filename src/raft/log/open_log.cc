#include "raft/log/open_log.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <string>
#include <utility>
#include <vector>

#include "raft/log/cache_log.h"
#include "raft/log/log_storage.h"
#include "raft/log/segment_log.h"
#include "storage/fs/files.h"
#include "storage/fs/filesystem.h"
#include "storage/kv/factory.h"

namespace kiwi::raft {
namespace {

// Returns the engine to which these files belong, or an empty string.
std::string_view EngineOf(const std::vector<std::string>& names) {
  const auto any = [&names](auto matches) {
    return std::any_of(names.begin(), names.end(), matches);
  };
  if (any([](const std::string& name) { return name.ends_with(kSegmentSuffix); })) {
    return kSegmentsEngine;
  }
  // RocksDB and LevelDB both have CURRENT, but only RocksDB has IDENTITY.
  if (any([](const std::string& name) { return name == "IDENTITY"; })) return "rocksdb";
  if (any([](const std::string& name) { return name == "CURRENT"; })) return "leveldb";
  return {};
}

Status CheckEngine(const storage::BackendOptions& options) {
  KIWI_RETURN_IF_ERROR(storage::CreateDirectories(options.path));
  KIWI_ASSIGN_OR_RETURN(const std::vector<std::string> names,
                        storage::DiskFiles(options.path, options.fault_fs).List());
  const std::string_view found = EngineOf(names);
  if (found.empty() || found == options.name) return {};
  return {
      StatusCode::kConfig,
      fmt::format("{} holds a log of the engine {}, and storage.backend is {}: set it back to {}",
                  options.path, found, options.name, found)};
}

}  // namespace

Result<std::unique_ptr<DurableLog>> OpenLog(const OpenLogOptions& options) {
  if (options.backend.name == kMemoryEngine) {
    return std::unique_ptr<DurableLog>(std::make_unique<CacheLog>(
        options.cache_bytes, storage::OpenScratchFiles(options.scratch_dir), options.keys));
  }
  KIWI_RETURN_IF_ERROR(CheckEngine(options.backend));
  if (options.backend.name == kSegmentsEngine) {
    KIWI_ASSIGN_OR_RETURN(std::unique_ptr<SegmentLog> log,
                          SegmentLog::Open({.path = options.backend.path,
                                            .segment_bytes = options.segment_bytes,
                                            .cache_bytes = options.cache_bytes,
                                            .fault_fs = options.backend.fault_fs,
                                            .must_exist = options.must_exist,
                                            .keys = options.keys,
                                            .visit = options.visit}));
    return std::unique_ptr<DurableLog>(std::move(log));
  }
  KIWI_ASSIGN_OR_RETURN(std::unique_ptr<storage::Backend> backend,
                        storage::OpenBackend(options.backend));
  KIWI_ASSIGN_OR_RETURN(std::unique_ptr<LogStorage> log,
                        LogStorage::Open(std::move(backend), {.cache_bytes = options.cache_bytes,
                                                              .keys = options.keys,
                                                              .visit = options.visit}));
  return std::unique_ptr<DurableLog>(std::move(log));
}

}  // namespace kiwi::raft
