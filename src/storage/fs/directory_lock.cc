#include "storage/fs/directory_lock.h"

#include <fcntl.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include <array>
#include <cerrno>
#include <cstring>

namespace kiwi::storage {
namespace {

std::string OwnerIn(int fd) {
  std::array<char, 32> text{};
  const ssize_t n = pread(fd, text.data(), text.size(), 0);
  std::string owner(text.data(), n > 0 ? static_cast<size_t>(n) : 0);
  while (!owner.empty() && owner.back() == '\n') owner.pop_back();
  return owner.empty() ? "another process" : "process " + owner;
}

}  // namespace

Result<std::unique_ptr<DirectoryLock>> DirectoryLock::Take(const std::string& directory) {
  const std::string path = directory + "/" + kFileName;
  const int fd = open(path.c_str(), O_RDWR | O_CREAT | O_CLOEXEC, 0644);
  if (fd < 0) {
    return Status(errno == ENOSPC ? StatusCode::kNoSpace : StatusCode::kIo,
                  "cannot open " + path + ": " + std::strerror(errno));
  }
  std::unique_ptr<DirectoryLock> lock(new DirectoryLock(fd));
  if (flock(fd, LOCK_EX | LOCK_NB) != 0) {
    if (errno != EWOULDBLOCK) {
      return Status(StatusCode::kIo, "cannot lock " + path + ": " + std::strerror(errno));
    }
    return Status(StatusCode::kBusy, "the directory " + directory + " is in use by " + OwnerIn(fd) +
                                         "; stop it, or choose another directory");
  }
  // Ignore a failed write: the pid is used only in the error message that another process shows
  // when it finds the directory locked.
  const std::string pid = std::to_string(getpid()) + "\n";
  if (ftruncate(fd, 0) != 0 || pwrite(fd, pid.data(), pid.size(), 0) < 0) errno = 0;
  return lock;
}

Result<std::unique_ptr<DirectoryLock>> DirectoryLock::TakeForReading(const std::string& directory) {
  const std::string path = directory + "/" + kFileName;
  const int fd = open(path.c_str(), O_RDONLY | O_CLOEXEC);
  if (fd < 0 && errno == ENOENT) return std::unique_ptr<DirectoryLock>();
  if (fd < 0) return Status(StatusCode::kIo, "cannot open " + path + ": " + std::strerror(errno));
  std::unique_ptr<DirectoryLock> lock(new DirectoryLock(fd));
  if (flock(fd, LOCK_SH | LOCK_NB) == 0) return lock;
  if (errno != EWOULDBLOCK) {
    return Status(StatusCode::kIo, "cannot lock " + path + ": " + std::strerror(errno));
  }
  return Status(StatusCode::kBusy,
                "the directory " + directory + " is in use by " + OwnerIn(fd) + "; stop it first");
}

DirectoryLock::~DirectoryLock() { close(fd_); }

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
