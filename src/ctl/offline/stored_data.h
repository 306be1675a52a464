// Reads the data directory of a stopped node, a checkpoint or a backup, without changing it.
#pragma once

#include <sys/types.h>

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "cluster/shards/core/state.h"
#include "datadir/data_label.h"
#include "datadir/state_store.h"
#include "keyspace/checkpoint_file.h"
#include "keyspace/checkpoint_loader.h"
#include "raft/log/durable_log.h"
#include "storage/crypt/keyring.h"
#include "storage/crypt/sealed_files.h"
#include "storage/fs/directory_lock.h"
#include "storage/fs/filesystem.h"

namespace kiwi::ctl {

// --- temporary copies ---

// A private directory that is removed when this object is destroyed, or when the process is killed.
class ScratchDir {
 public:
  // Creates the directory in $TMPDIR, or else in /tmp. Only this user can read it.
  static Result<std::unique_ptr<ScratchDir>> Create();
  ~ScratchDir();
  ScratchDir(const ScratchDir&) = delete;
  ScratchDir& operator=(const ScratchDir&) = delete;

  const std::string& path() const { return path_; }
  // Makes a writable copy of the file in `subfolder`, which is created if it is missing.
  Status CopyFile(const std::string& file, const std::string& subfolder = "") const;
  // Calls CopyFile for each file in `folder`.
  Status CopyFilesOf(const std::string& folder, const std::string& subfolder = "") const;

 private:
  explicit ScratchDir(std::string path);
  const std::string path_;
  storage::Descriptor alive_;  // A pipe. When it closes, the child removes the directory.
  pid_t child_ = -1;
};

// --- data directories ---

// The input of an offline command.
struct OfflineSource {
  std::string path;     // A data directory, a backup or an archive.
  std::string log_dir;  // If empty, the directory in which the node last kept its log.
  std::shared_ptr<const storage::Keyring> keys = storage::Keyring::Plain();

  bool IsDirectory() const;
};

// The data directory of a stopped node. No server can start on it while this object lives. Every
// log engine writes when it opens a log, so this class opens a copy, which also checks the log
// exactly as a start would. Not thread-safe.
class StoppedNode {
 public:
  // Returns kBusy if a server uses the directory, and kConfig if a key is missing.
  static Result<std::unique_ptr<StoppedNode>> Open(const OfflineSource& source);

  const datadir::DataLabel& label() const { return label_; }
  // Returns the storage::FileOwner that is needed to open the node's encrypted checkpoints.
  uint64_t owner() const { return label_.disk_id; }
  // Prints a warning if the node may lack writes that it has acknowledged, although its files are
  // intact.
  Status WarnOfLostWrites() const;
  // Copies the log and opens the copy, which reads and checks all of it. Call this at most once.
  // The log lives as long as this object.
  Result<const raft::LogReader*> OpenLog();
  // Returns the path of the checkpoint that the log belongs to. OpenLog must have succeeded.
  const std::string& checkpoint_path() const { return checkpoint_path_; }
  // Returns kCorruption if the node itself has found that its data are wrong or incomplete,
  // although its files are intact. OpenLog must have succeeded.
  Status CheckTrusted() const;
  // Returns the paths of the checkpoints of all state directories. This needs no log.
  std::vector<std::string> ListCheckpoints() const;

 private:
  StoppedNode() = default;
  Status CopyLog();

  datadir::DataPlace place_;
  datadir::DataLabel label_;
  std::unique_ptr<storage::DirectoryLock> lock_;
  std::unique_ptr<ScratchDir> log_copy_;
  std::unique_ptr<raft::DurableLog> log_;
  std::string checkpoint_path_;
};

// Returns kCorruption if entries are missing between a checkpoint that ends at `applied_index` and
// the log.
Status CheckLogContinues(const raft::LogReader& log, raft::LogIndex applied_index);

// --- checkpoints and backups ---

// The name of the keyspace record that has a line for each key that `kiwi-ctl salvage` has dropped.
inline constexpr std::string_view kSalvageRecord = "salvage";

struct StoredCheckpoint {
  std::unique_ptr<ScratchDir> copy;  // Null unless the checkpoint is stored in a database.
  std::unique_ptr<keyspace::CheckpointFile> file;
  datadir::CheckpointHost host;
};
// Opens a checkpoint or a backup, which have the same format, and checks its first and last block.
// Errors name the path. A backup has no `owner`.
Result<StoredCheckpoint> OpenCheckpoint(const std::string& path,
                                        const std::shared_ptr<const storage::Keyring>& keys,
                                        storage::FileOwner owner = {});

struct CheckpointReport {
  raft::SnapshotMeta meta;
  uint64_t keys = 0;  // Includes unloadable keys, but not those in slots that the shard hides.
  std::vector<keyspace::UnloadableKey> unloadable;
  std::string salvage_record;
  shards::ShardState shard;

  // Returns kCorruption, with a line for each key, if a server would not load the file.
  Status Loads() const;
};
// Loads the file as a server would, but holds only one part of it in memory at a time. Any damage
// other than an unloadable key is an error, which names the path.
Result<CheckpointReport> InspectCheckpoint(const std::string& path,
                                           const std::shared_ptr<const storage::Keyring>& keys,
                                           storage::FileOwner owner = {});

// Checks a backup as far as `keys` allow. If it is encrypted and no keys were given, this verifies
// only its checksums, and returns no report.
Result<std::optional<CheckpointReport>> VerifyBackup(
    const std::string& path, const std::shared_ptr<const storage::Keyring>& keys);

}  // namespace kiwi::ctl
