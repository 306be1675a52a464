// Backups: a snapshot stream (docs/formats.md) in a file, and clones that begin with one.
#pragma once

#include <cstdint>
#include <string>

#include "acl/users.h"
#include "archive/restore.h"
#include "base/clock.h"
#include "base/status.h"
#include "datadir/snapshot_keeper.h"
#include "raft/core/types.h"
#include "request/engine.h"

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

// Stages a backup or an archive in a blank data directory, as the data of a new cluster. `users` may be null, and
// otherwise take precedence over the restored ones. Returns kInvalidArgument if the directory has data. After any error
// the directory is still blank.
Status StageClone(const request::EngineOptions& options, const archive::RestoreSource& source,
                  const acl::AclUserTable* users, Clock* clock);

}  // namespace kiwi::server
