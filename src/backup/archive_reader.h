// Reads an archive, as described by its manifest at the time of Reader::Open. Reading changes
// nothing and takes no lock, so an archiver may keep running. None of these classes is thread-safe.
// Errors name the affected file, and are kCorruption for damage, kConfig for a missing encryption
// key, or a store failure (location.h).
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "backup/frame.h"
#include "backup/manifest.h"
#include "base/function_ref.h"
#include "base/status.h"
#include "datadir/state_store.h"
#include "storage/fs/files.h"

namespace kiwi::backup {

class Reader {
 public:
  // `dir` is a location (location.h).
  static Result<Reader> Open(const std::string& dir, Keys keys);

  const std::string& dir() const { return dir_; }
  const Manifest& manifest() const { return manifest_; }
  std::string PathOf(const Backup& backup) const { return layout_.PathOf(backup); }
  // Returns the Raft metadata in the backup's first block, after checking it against the manifest.
  Result<datadir::CheckpointHost> ReadHost(const Backup& backup) const;
  // Visits the stored entries from `first` to `last` until `visit` returns an error. Gaps are
  // skipped.
  Status ForEachEntry(raft::LogIndex first, raft::LogIndex last,
                      FunctionRef<Status(const raft::Entry&)> visit) const;

 private:
  friend class EntryCursor;
  Reader() = default;

  std::string dir_;
  Keys keys_;
  std::shared_ptr<storage::Files> files_;
  Manifest manifest_;
  Layout layout_;
};

// Iterates over consecutive archived entries, and verifies the cluster, index and term of each.
class EntryCursor {
 public:
  // The cursor begins after entry `index`. `term` is that entry's term, or 0 if unknown. `archive`
  // must outlive the cursor.
  EntryCursor(const Reader* archive, raft::LogIndex index, raft::Term term)
      : archive_(archive), index_(index), term_(term) {}

  // Returns the index of the last returned entry.
  raft::LogIndex index() const { return index_; }
  // Returns kNotFound at the end of the archive. After any error the cursor may only be destroyed.
  Result<raft::Entry> Next();

 private:
  Status OpenFile();
  // Opens the object into which the archiver has merged `log_` since the manifest was read.
  Result<std::unique_ptr<storage::FileReader>> OpenMerged();
  // Reads the next frame of the open file. Decrypts it only if it contains the entry after
  // `index_`.
  Status ReadFrame();
  Result<std::string> ReadBytes(uint64_t size);

  const Reader* archive_;
  raft::LogIndex index_;
  raft::Term term_;
  LogFile log_;
  std::unique_ptr<storage::FileReader> file_;
  uint64_t offset_ = 0;
  std::vector<raft::Entry> entries_;  // The entries of the frame that was read last.
  size_t next_ = 0;
};

}  // namespace kiwi::backup
