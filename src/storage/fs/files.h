// An interface to the files of one directory, for data that are written from start to end and then
// replace an older file. It is implemented on the operating system's files, on a FaultInjectionFs
// (tests), and in memory.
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
  virtual Status Append(std::string_view bytes) = 0;  // kNoSpace, kIo
  virtual Status Sync() = 0;
  // Syncs if much was appended since the last sync, and may block. One large sync at the end would
  // stall all other syncs on the disk (docs/decisions/036).
  virtual Status SyncPart() { return {}; }
};

// Thread-safe. The file stays readable after it was replaced or removed.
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
  virtual Result<std::unique_ptr<FileReader>> Open(const std::string& name) const = 0;  // kNotFound
  // Replaces `to` by `from`, which must be synced. Durable at return.
  virtual Status Replace(const std::string& from, const std::string& to) = 0;
  virtual Status Remove(const std::string& name) = 0;  // ok if there is none
  // Makes the next reads of the file come from the disk, as far as that is possible.
  virtual void DropCache(const std::string& /*name*/) {}
};

// Creates the directory if it is missing. `fault_fs` may be null; otherwise it must outlive the
// result.
Result<std::unique_ptr<Files>> OpenFiles(const std::string& directory, FaultInjectionFs* fault_fs);
std::unique_ptr<Files> OpenMemoryFiles();

// --- the directory of a database ---

// Accesses a database's files directly, for checks before its engine opens them or after it fails.
// Uses `fault_fs` unless that is null. Short-lived and not thread-safe.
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
  // Returns false if the disk's free space is known to be less than the size of the files.
  bool HasSpaceForCopy() const;
  // Writes, syncs and removes a file of this many bytes.
  Status ProveWritable(uint64_t bytes) const;

 private:
  const std::string directory_;
  FaultInjectionFs* const fault_fs_;
  const uint64_t session_;
};

}  // namespace kiwi::storage
