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
  // Returns kIo while the path leads to another folder, or to none. Costs one stat, so the thread
  // must be allowed to block.
  Status Check() const;

 private:
  std::string folder_;
  std::string lock_file_;
  uint64_t device_ = 0;
  uint64_t inode_ = 0;  // The lock file's, which also detects an emptied folder. 0 if not watched.
};

}  // namespace kiwi::storage
