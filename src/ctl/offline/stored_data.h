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
  // A pipe to the cleanup child process, which removes the directory when the pipe closes.
  storage::Descriptor alive_;
  pid_t child_ = -1;
};

// --- data directories ---

// The input of an offline command.
struct OfflineSource {
  std::string path;     // A data directory, a backup or an archive.
  std::string log_dir;  // If empty, the directory in which the node last kept its log.
  std::shared_ptr<const storage::Keyring> keys = storage::Keyring::Plain();

  bool IsDirectory() const;  // Also true for a prefix in a bucket that answers.
};

// The data directory of a stopped node. While this object exists, no server can start on the
// directory. Opening a log modifies it with every log engine, so this class opens a copy of the
// log. That also checks the log exactly as a server start would. Not thread-safe.
class StoppedNode {
 public:
  // Returns kBusy if a server is using the directory, and kConfig if an encryption key is missing.
  static Result<std::unique_ptr<StoppedNode>> Open(const OfflineSource& source);

  const datadir::DataLabel& label() const { return label_; }
  // Returns the storage::FileOwner that is needed to open the node's encrypted checkpoints.
  uint64_t owner() const { return label_.disk_id; }
  // Prints a warning if the node's files are intact, but may still lack writes that the node has
  // acknowledged.
  Status WarnOfLostWrites() const;
  // Copies the Raft log and opens the copy, which reads and verifies every entry. Call this at most
  // once. The result is valid for the lifetime of this object.
  Result<const raft::LogReader*> OpenLog();
  // Returns the path of the checkpoint that the log belongs to. OpenLog must have succeeded.
  const std::string& checkpoint_path() const { return checkpoint_path_; }
  // Returns kCorruption if the node's files are intact, but the node has recorded that its data are
  // wrong or incomplete. OpenLog must have succeeded.
  Status CheckTrusted() const;
  // Returns the checkpoint path of each state directory. Works without OpenLog.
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

// Returns kCorruption if there is a gap between `applied_index`, where the checkpoint ends, and the
// start of the log.
Status CheckLogContinues(const raft::LogReader& log, raft::LogIndex applied_index);

// --- checkpoints and backups ---

// The name of the metadata item that lists the keys dropped by `kiwi-ctl salvage`, one per line.
inline constexpr std::string_view kSalvageItem = "salvage";

struct StoredCheckpoint {
  // A temporary copy, needed only if a storage engine's database holds the checkpoint; otherwise
  // null.
  std::unique_ptr<ScratchDir> copy;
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
  uint64_t memory_bytes = 0;  // An estimate of the memory that all keys need.
  std::vector<keyspace::UnloadableKey> unloadable;
  std::string salvage_item;
  shards::ShardState shard;

  // Returns kCorruption if a server would refuse to load the file. The message lists each
  // unloadable key.
  Status Loads() const;
};
// Decodes the file as a server would, but holds only one part in memory at a time. Unloadable keys
// are listed in the report. Any other damage is returned as an error that names the path.
Result<CheckpointReport> InspectCheckpoint(const std::string& path,
                                           const std::shared_ptr<const storage::Keyring>& keys,
                                           storage::FileOwner owner = {});

// Checks a backup as far as `keys` allow. If it is encrypted and no keys were given, this verifies
// only its checksums, and returns no report.
Result<std::optional<CheckpointReport>> VerifyBackup(
    const std::string& path, const std::shared_ptr<const storage::Keyring>& keys);

}  // namespace kiwi::ctl
