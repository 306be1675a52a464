// Writes to an archive. Each change is durable when its method returns, and a crash at any moment
// leaves a valid archive.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>

#include "backup/manifest.h"
#include "base/status.h"
#include "storage/fs/directory_lock.h"
#include "storage/fs/files.h"

namespace kiwi::backup {

// The class is not thread-safe. After an error it may only be destroyed.
class Writer {
 public:
  // Creates the directory if it is missing, and locks it. Returns kBusy if another writer has the
  // lock.
  static Result<std::unique_ptr<Writer>> Open(const std::string& dir);

  const Manifest& manifest() const { return manifest_; }

  // Binds the archive to the cluster whose membership is `group`. If a recovery has changed
  // Membership::generation, moves the existing files to a subfolder; if a crash interrupts the
  // move, the next call completes it. Returns kMismatch if the archive belongs to another cluster
  // or shard, and kBusy if `group` has an older generation than the archive.
  Status Follow(const raft::Membership& group);
  // Makes the next frame begin after entry `index`. Call this to start a new archive, or to skip
  // over a gap. The position is not persisted until the next frame or backup is stored, because a
  // power cut may still undo entry `index`.
  void ContinueAt(raft::LogIndex index);
  // Stores a frame from EncodeFrame. Returns kMismatch unless the frame directly follows the
  // archive's last entry, in the same log history.
  Status Append(std::string_view bytes);

  // Returns the path at which the caller must store a durable backup before it calls AddBackup.
  std::string NewBackupPath() const;
  Status AddBackup(const Backup& backup);
  // Removes the files that are not needed to restore to `unix_ms` or any later time.
  Status ExpireBefore(int64_t unix_ms);

 private:
  explicit Writer(std::string dir) : dir_(std::move(dir)) {}
  // Stores the position that ContinueAt has set, so that a new archive has its manifest before its
  // first file.
  Status StorePosition();
  Status BeginLogFile();
  Status RemoveUnlistedFiles();

  const std::string dir_;
  std::unique_ptr<storage::Files> files_;
  std::unique_ptr<storage::DirectoryLock> lock_;
  Manifest manifest_;
  // The open log file, or null if the next frame begins a new file. A new Writer never appends to
  // an existing file, which may end in a torn write.
  std::unique_ptr<storage::FileWriter> log_;
};

}  // namespace kiwi::backup
