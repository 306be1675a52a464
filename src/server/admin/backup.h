// Backups: a snapshot stream (docs/formats.md) in a file, and a data directory made of one.
#pragma once

#include <cstdint>
#include <string>

#include "archive/target.h"
#include "base/clock.h"
#include "base/status.h"
#include "datadir/snapshot_keeper.h"
#include "raft/core/types.h"
#include "request/apply/engine.h"

namespace kiwi::server {

struct BackupInfo {
  std::string path;
  raft::LogIndex index = 0;  // the last entry that it covers
  raft::Term term = 0;
  uint64_t bytes = 0;
};

// Where a backup of this name goes. kInvalidArgument: it is not the name of a file alone, so that
// clients choose no other place.
Result<std::string> BackupPath(const std::string& folder, const std::string& name);

// Writes the last durable checkpoint into a new file; durable at return. Nothing is left under the
// path unless it is whole. kInvalidArgument: there is a file already.
Result<BackupInfo> WriteBackup(datadir::SnapshotKeeper& snapshots, const std::string& path);

struct RestoreOptions {
  std::string path;       // This is a backup or an archive.
  archive::Target until;  // It needs an archive.
  bool keep_ttl = false;  // The time since the restored point does not count against times to live.
  bool may_be_shard = false;  // The node has cluster-enabled and raft.port.
};

// Makes a data directory of a backup or an archive, to be opened as a new cluster with a log that begins
// behind it. Returns kInvalidArgument if the directory is not empty. It refuses damaged files, and data
// above options.node.feature_level, and then leaves the directory empty. A shard comes back detached
// (shard/core/reconnect.h).
Status RestoreBackup(const request::EngineOptions& options, const RestoreOptions& restore,
                     Clock* clock);

}  // namespace kiwi::server
