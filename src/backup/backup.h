// Backups: a snapshot stream (docs/formats.md) in a file or over a connection, and clones that begin with one.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <string>

#include "acl/users.h"
#include "backup/archive_service.h"
#include "backup/keys.h"
#include "backup/restore.h"
#include "base/clock.h"
#include "base/mutex.h"
#include "base/status.h"
#include "datadir/snapshot_keeper.h"
#include "keyspace/reaper.h"
#include "raft/core/types.h"
#include "raft/node/state_machine.h"
#include "request/engine.h"

namespace kiwi::backup {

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
Status StageClone(const request::EngineOptions& options, const RestoreSource& source,
                  const acl::AclUserTable* users, Clock* clock);

// Holds one piece of a backup that a client fetches. An empty piece marks the end.
struct BackupPiece {
  uint64_t index = 0;  // The backup covers the log up to this entry.
  uint64_t term = 0;
  std::string bytes;
};

// The backups that clients fetch piece by piece (RAFT.FETCH_BACKUP). The class is thread-safe.
class BackupFetches {
 public:
  static constexpr size_t kFetchesMax = 8;
  static constexpr int64_t kIdleMs = 60'000;

  // Both outlive it.
  BackupFetches(request::Engine* engine, Clock* clock) : engine_(engine), clock_(clock) {}

  // The piece at this position of the client's backup. 0 begins one, which holds at least what was
  // applied before the call; an empty piece ends it. kInvalidArgument: the client fetches none, or
  // there is no piece at this position. kBusy: too many clients fetch one.
  Result<BackupPiece> Read(uint64_t client_id, uint64_t position) KIWI_EXCLUDES(mu_);
  // The client's connection is closed.
  void Drop(uint64_t client_id) KIWI_EXCLUDES(mu_);
  // A backup keeps the disk space of its moment: one whose client has stopped asking is given up.
  void DropIdle() KIWI_EXCLUDES(mu_);

 private:
  struct Fetch {
    // Used by the client's requests, one at a time. Null until its checkpoint is written.
    std::shared_ptr<raft::SnapshotReader> reader;
    int64_t used_ns = 0;
  };

  Status Begin(uint64_t client_id) KIWI_EXCLUDES(mu_);
  Result<std::unique_ptr<raft::SnapshotReader>> Open();

  request::Engine* const engine_;
  Clock* const clock_;
  Mutex mu_;
  std::map<uint64_t, Fetch> fetches_ KIWI_GUARDED_BY(mu_);  // by client
  keyspace::Reaper reaper_;  // closing one may have to wait for the disk
};

// The services of this folder that a server runs. Create them before the node starts.
struct Backups {
  // The pointers must outlive the struct.
  Backups(request::Engine* open_engine, Clock* clock, std::string folder)
      : engine(*open_engine),
        dir(std::move(folder)),
        fetches(&engine, clock),
        archive(&engine, clock),
        key_rotation(&engine),
        key_watch(&engine) {}

  request::Engine& engine;
  const std::string dir;  // The folder of RAFT.BACKUP.
  BackupFetches fetches;
  ArchiveService archive;
  KeyRotation key_rotation;
  KeyWatch key_watch;
};

}  // namespace kiwi::backup
