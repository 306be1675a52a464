#include "storage/fs/folder_watch.h"

#include <sys/stat.h>

#include "storage/fs/directory_lock.h"

namespace kiwi::storage {

FolderWatch::FolderWatch(const std::string& folder)
    : folder_(folder), lock_file_(folder + "/" + DirectoryLock::kFileName) {
  struct stat found = {};
  if (stat(lock_file_.c_str(), &found) != 0) return;
  device_ = found.st_dev;
  inode_ = found.st_ino;
}

Status FolderWatch::Check() const {
  if (inode_ == 0) return {};
  struct stat found = {};
  if (stat(lock_file_.c_str(), &found) == 0 && found.st_dev == device_ && found.st_ino == inode_) {
    return {};
  }
  return {StatusCode::kIo,
          "the folder " + folder_ +
              " was deleted, replaced or unmounted while the server uses it: bring "
              "it back, or restart the server"};
}

}  // namespace kiwi::storage
