// Reads the data directory of a stopped node without changing it. Every log engine writes while it opens
// a log, so this class opens a copy. It thereby also judges a log exactly as a start would.
#pragma once

#include <memory>
#include <string>
#include <vector>

#include "base/status.h"
#include "ctl/offline/scratch_dir.h"
#include "datadir/data_label.h"
#include "raft/storage/durable_log.h"
#include "storage/crypt/keyring.h"
#include "storage/fs/directory_lock.h"

namespace kiwi::ctl {

// Names the data that an offline command reads.
struct OfflineSource {
  std::string path;     // This is a data directory or a backup.
  std::string log_dir;  // If this is empty, the log is where the node last had it.
  std::shared_ptr<const storage::Keyring> keys = storage::Keyring::Plain();

  bool IsDirectory() const;
};

// It is not thread-safe. No server can start on the directory while this object lives.
class StoppedNode {
 public:
  // Returns kBusy if a server uses the directory, and kConfig if a key is missing.
  static Result<std::unique_ptr<StoppedNode>> Open(const OfflineSource& source);

  const datadir::DataLabel& label() const { return label_; }
  // Returns the owner that the node's encrypted checkpoints must have.
  uint64_t owner() const { return label_.incarnation; }
  // Prints a warning if the node may lack writes that it has acknowledged, although its files are intact.
  Status WarnOfLostWrites() const;
  // Copies the log and opens the copy, which reads and checks all of it. Call this at most once. The log
  // lives as long as this object.
  Result<const raft::LogReader*> OpenLog();
  // Returns the path of the checkpoint that the log belongs to. OpenLog must have succeeded.
  const std::string& checkpoint_path() const { return checkpoint_path_; }
  // Returns kCorruption if the node itself has found that its data are wrong or incomplete, although
  // its files are intact. OpenLog must have succeeded.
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

// Returns kCorruption if entries are missing between a checkpoint that ends at `applied_index` and the log.
Status CheckLogContinues(const raft::LogReader& log, raft::LogIndex applied_index);

}  // namespace kiwi::ctl
