// An interface to the files in one directory. It is meant for files that are written sequentially
// and then replace an older version. The implementations use the operating system's files, a
// FaultInjectionFs (for tests), memory, or unnamed scratch files.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "storage/fs/fault_injection_fs.h"

namespace kiwi::storage {

// Used by one thread at a time.
class FileWriter {
 public:
  virtual ~FileWriter() = default;
  virtual Status Append(std::string_view bytes) = 0;  // Errors: kNoSpace, kIo.
  virtual Status Sync() = 0;
  // Syncs if a lot has been appended since the last sync, so it may block. Call it regularly,
  // because one large sync at the end would stall all other syncs on the disk.
  virtual Status SyncPart() { return {}; }
};

// Thread-safe. The reader keeps working after the file is replaced or removed.
class FileReader {
 public:
  virtual ~FileReader() = default;
  virtual uint64_t size() const = 0;
  // Returns fewer bytes than `size` only at the end of the file.
  virtual Result<size_t> Read(uint64_t offset, size_t size, char* out) const = 0;
  // Returns a reader of the stored bytes, which are ciphertext for an encrypted file. The result
  // lives as long as this reader.
  virtual const FileReader& stored() const { return *this; }

  // Like Read, but returns the bytes.
  Result<std::string> ReadUpTo(uint64_t offset, size_t size) const;
};

// Thread-safe, but each file has only one writer.
class Files {
 public:
  virtual ~Files() = default;
  // Creates a file, and replaces an existing one with this name.
  virtual Result<std::unique_ptr<FileWriter>> Create(const std::string& name) = 0;
  // Returns kNotFound if the file does not exist.
  virtual Result<std::unique_ptr<FileReader>> Open(const std::string& name) const = 0;
  // Renames `from` to `to`, replacing any existing file with that name. `from` must already be
  // synced. The rename is durable when the call returns.
  virtual Status Replace(const std::string& from, const std::string& to) = 0;
  virtual Status Remove(const std::string& name) = 0;  // Succeeds if the file does not exist.
  // Evicts the file from the page cache if possible, so that the next reads come from the disk.
  virtual void DropCache(const std::string& /*name*/) {}
};

// Creates the directory if it is missing. `fault_fs` may be null; otherwise it must outlive the
// result.
Result<std::unique_ptr<Files>> OpenFiles(const std::string& directory, FaultInjectionFs* fault_fs);
std::unique_ptr<Files> OpenMemoryFiles();
// Returns files that have no name in any directory, so that they vanish with their last reader or
// with the process. Each is stored in the first of `directory`, $TMPDIR, /var/tmp and /tmp that can
// hold it, or else in memory. Creates no directory, and never syncs.
std::unique_ptr<Files> OpenScratchFiles(std::string directory);
// Returns true if a file of OpenScratchFiles(directory) would occupy memory, as it does on a tmpfs.
bool ScratchTakesMemory(const std::string& directory);

// --- the directory of a database ---

// Gives direct access to a database's files, for checks that run before the storage engine opens
// them or after the engine has failed. Uses `fault_fs` unless it is null. Short-lived and not
// thread-safe.
class DiskFiles {
 public:
  DiskFiles(std::string directory, FaultInjectionFs* fault_fs);

  std::string Path(const std::string& name) const { return directory_ + "/" + name; }
  Result<std::vector<std::string>> List() const;
  Result<uint64_t> Size(const std::string& name) const;
  Result<std::string> Read(const std::string& name) const;
  // Truncates a file durably.
  Status Cut(const std::string& name, uint64_t size) const;
  // Syncs all files, ignoring errors from a full disk, and drops them from the page cache. Later
  // reads then return only what would survive a power failure.
  Status SyncAll() const;
  // Returns false if the disk is known to have too little free space for a copy of all the files.
  bool HasSpaceForCopy() const;
  // Tests that the disk is writable by writing, syncing and removing a file of size `bytes`.
  Status ProveWritable(uint64_t bytes) const;

 private:
  const std::string directory_;
  FaultInjectionFs* const fault_fs_;
  const uint64_t session_;
};

}  // namespace kiwi::storage
