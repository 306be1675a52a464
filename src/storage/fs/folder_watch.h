// Detects that a folder in use was deleted or replaced, or that its disk was unmounted. Writes
// through open files would then succeed without an error, but nobody could find the data again.
#pragma once

#include <cstdint>
#include <string>

#include "base/status.h"

namespace kiwi::storage {

class FolderWatch {
 public:
  // Watches a folder that this process has locked (DirectoryLock). A folder without a lock is
  // ignored.
  explicit FolderWatch(const std::string& folder);
  // kIo: the path leads to another folder, or to none. Ok again once the folder is back. Costs one
  // stat; any thread that may access the disk.
  Status Check() const;

 private:
  std::string folder_;
  std::string lock_file_;
  uint64_t device_ = 0;
  uint64_t inode_ = 0;  // of the lock file, because a folder may also be emptied; 0: not watched
};

}  // namespace kiwi::storage
