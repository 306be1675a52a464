// Keeps other processes from using a directory while this process uses it, and detects when the
// directory is deleted or replaced.
#pragma once

#include <cstdint>
#include <memory>
#include <string>

#include "base/status.h"

namespace kiwi::storage {

// An exclusive lock on a directory, held until the object is destroyed or the process exits. The
// storage engines' own locks are not enough, because Kiwi checks and repairs their files before the
// engines open them.
class DirectoryLock {
 public:
  // Returns kBusy, with the holder's process id in the message, if the directory is locked already.
  static Result<std::unique_ptr<DirectoryLock>> Take(const std::string& directory);
  // Takes a shared lock, which excludes writers, without changing the directory. Returns null if
  // the directory has no lock file, as in a copy.
  static Result<std::unique_ptr<DirectoryLock>> TakeForReading(const std::string& directory);
  ~DirectoryLock();
  DirectoryLock(const DirectoryLock&) = delete;
  DirectoryLock& operator=(const DirectoryLock&) = delete;

  static constexpr char kFileName[] = "kiwi.lock";

 private:
  explicit DirectoryLock(int fd) : fd_(fd) {}
  const int fd_;
};

// Detects that a folder in use was deleted or replaced, or that its disk was unmounted. Without
// this check, writes to open files would keep succeeding, but the data could never be found again.
class FolderWatch {
 public:
  // Watches a folder that this process has locked (DirectoryLock). A folder without a lock is
  // ignored.
  explicit FolderWatch(const std::string& folder);
  // Returns kIo if the path now leads to a different folder, or no longer exists. Calls stat, so
  // the thread must be allowed to block.
  Status Check() const;

 private:
  std::string folder_;
  std::string lock_file_;
  uint64_t device_ = 0;
  // Inode of the lock file, so that an emptied folder is detected too. 0 if the folder is not
  // watched.
  uint64_t inode_ = 0;
};

}  // namespace kiwi::storage
