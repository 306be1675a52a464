// Writes to an archive. Each change is durable when its method returns, and a crash at any moment
// leaves a valid archive.
//
// In a bucket, each frame first becomes an object of its own, called a piece. From time to time,
// one larger object replaces the newest pieces, which keeps the manifest small and restores fast.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "backup/manifest.h"
#include "base/status.h"
#include "storage/fs/directory_lock.h"
#include "storage/fs/files.h"

namespace kiwi::backup {

// The class is not thread-safe. After an error it may only be destroyed. After a store failure
// (location.h), a new Writer can continue once the bucket works again.
class Writer {
 public:
  // `dir` is a location (location.h). Creates a directory if it is missing, and locks it. Returns
  // kBusy if another writer has the lock. A bucket has no locks: of two writers, one gets kMismatch
  // from a later call. With `must_exist`, returns kNotFound instead of beginning a new archive.
  static Result<std::unique_ptr<Writer>> Open(const std::string& dir, bool must_exist);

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

  // Returns the location at which the caller must store a durable backup before it calls AddBackup.
  // `unix_ms` must be that of the Backup. Do not call ExpireBefore in between.
  std::string NewBackupPath(int64_t unix_ms) const;
  Status AddBackup(const Backup& backup);
  // Raises Backup::data_bytes of the newest backup. It is stored with the next change.
  void NoteDataBytes(uint64_t bytes);
  // Stores Backup::drill of those of `drilled` that have not expired.
  Status RecordDrill(const std::vector<Backup>& drilled);
  // Removes the files that are not needed to restore to `unix_ms` or any later time.
  Status ExpireBefore(int64_t unix_ms);
  // Makes the next frame begin a new log file.
  void EndLogFile();

  struct Loss {
    std::string description;   // Empty if nothing is missing.
    bool hits_newest = false;  // A restore from the newest backup needs a missing file.
  };
  // Checks that the manifest can be read and has no gap, and that all its files exist. Reads none
  // of them.
  Result<Loss> FindLoss() const;

 private:
  explicit Writer(std::string dir) : dir_(std::move(dir)) {}
  // Stores the position that ContinueAt has set, so that a new archive has its manifest before its
  // first file.
  Status StorePosition();
  Layout layout() const { return Layout::ForWriting(dir_, manifest_.generation); }
  // Turns the current generation into an earlier archive.
  Status SetAside();
  // Both store a frame whose last entry is `last`, and add it to manifest_.logs.
  Status AppendToFile(std::string_view record, raft::LogIndex last);
  Status AppendToBucket(std::string_view record, raft::LogIndex last);
  Status Commit();
  // Commits a changed manifest, and removes the files that it does not list.
  Status CommitAndClean();
  Status RemoveUnlisted(const std::vector<std::string>& names);

  const std::string dir_;
  Manifest manifest_;

  // Only for a directory.
  std::unique_ptr<storage::Files> files_;
  std::unique_ptr<storage::DirectoryLock> lock_;
  // The open log file, or null if the next frame begins a new file. A new Writer never appends to
  // an existing file, which may end in a torn write.
  std::unique_ptr<storage::FileWriter> log_;

  // Only for a bucket.
  std::string etag_;   // The ETag of the stored manifest, or empty.
  size_t pieces_ = 0;  // How many of the last manifest_.logs are yet to be merged.
  std::string pieces_bytes_;
  std::vector<std::string> merged_pieces_;  // The URLs of pieces that are yet to be removed.
};

}  // namespace kiwi::backup
