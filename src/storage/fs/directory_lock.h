// An exclusive lock on a directory, held until destruction or the end of the process. The engines'
// own locks come too late, because Kiwi checks and repairs their files before it opens them.
#pragma once

#include <memory>
#include <string>

#include "base/status.h"

namespace kiwi::storage {

class DirectoryLock {
 public:
  // kBusy names the process that holds the lock.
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

}  // namespace kiwi::storage
