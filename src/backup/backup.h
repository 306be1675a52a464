// Serves backups, which are snapshot streams (docs/formats.md), to clients. Also prepares a clone:
// a new cluster that starts from a backup.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <string>

#include "backup/archive_service.h"
#include "backup/file_ledger.h"
#include "backup/key_rotation.h"
#include "backup/rdb_saver.h"
#include "backup/restore.h"
#include "base/clock.h"
#include "base/mutex.h"
#include "base/status.h"
#include "commands/acl/users.h"
#include "datadir/options.h"
#include "datadir/snapshot_keeper.h"
#include "keyspace/lazy_free.h"
#include "raft/core/types.h"
#include "raft/node/state_machine.h"

namespace kiwi::engine {
class Engine;
}

namespace kiwi::backup {

// Creates the datadir::StagedFile of an empty data directory from a backup or an archive. At its
// next start, the server bootstraps a new cluster from that file. If `users` is not null, it takes
// precedence over the restored ACL users. Returns kInvalidArgument if the directory has data. After
// any error the directory is still uninitialized.
Status StageClone(const datadir::DataDirOptions& options, const RestoreSource& source,
                  const acl::AclUserTable* users, Clock* clock);

// One piece of a backup that a client fetches. An empty piece marks the end.
struct BackupPiece {
  uint64_t index = 0;  // The backup covers the log up to this entry.
  uint64_t term = 0;
  std::string bytes;
};

// Tracks the backups that clients are fetching piece by piece (RAFT.FETCH_BACKUP). Thread-safe.
class BackupFetches {
 public:
  static constexpr size_t kFetchesMax = 8;
  static constexpr int64_t kIdleMs = 60'000;

  // The arguments must outlive this object.
  BackupFetches(engine::Engine* engine, Clock* clock) : engine_(engine), clock_(clock) {}

  // Returns the piece at `position` of the client's backup. Position 0 starts a new backup, which
  // contains every write applied before the call. Returns kInvalidArgument if the client has no
  // backup or the position is wrong, and kBusy if too many clients are fetching.
  Result<BackupPiece> Read(uint64_t client_id, uint64_t position) KIWI_EXCLUDES(mu_);
  // Ends the client's backup. Call it when the connection closes.
  void Drop(uint64_t client_id) KIWI_EXCLUDES(mu_);
  // Aborts the backups whose clients have stopped fetching, because each open backup pins a
  // checkpoint's disk space.
  void DropIdle() KIWI_EXCLUDES(mu_);

 private:
  struct Fetch {
    // Null until the checkpoint for this backup is written. Only one request uses the reader at a
    // time.
    std::shared_ptr<raft::SnapshotReader> reader;
    int64_t used_ns = 0;
  };

  Status Begin(uint64_t client_id) KIWI_EXCLUDES(mu_);
  Result<std::unique_ptr<raft::SnapshotReader>> Open();

  engine::Engine* const engine_;
  Clock* const clock_;
  Mutex mu_;
  std::map<uint64_t, Fetch> fetches_ KIWI_GUARDED_BY(mu_);  // By client id.
  keyspace::LazyFree lazy_free_;  // Closes readers in the background, because closing may block.
};

// A server's services for backups, the archive and encryption keys. Create them before the node
// starts.
struct Backups {
  // The pointers must outlive the struct.
  Backups(engine::Engine* open_engine, const config::Config* config, Clock* clock);

  void AddStats(metrics::Report& out);

  engine::Engine& engine;
  BackupFetches fetches;
  ArchiveService archive;
  FileLedger files;
  RdbSaver saver;
  KeyRotation key_rotation;
  KeyWatch key_watch;
};

}  // namespace kiwi::backup
