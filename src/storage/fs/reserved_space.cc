#include "storage/fs/reserved_space.h"

#include <fcntl.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include <cerrno>

namespace kiwi::storage {

uint64_t DiskCapacity(const std::string& folder) {
  struct statvfs disk{};
  return statvfs(folder.c_str(), &disk) == 0 ? uint64_t{disk.f_blocks} * disk.f_frsize : 0;
}

bool ReservedSpace::Take() {
  if (held_) return true;
  // An attempt in vain would briefly take all that is left.
  struct statvfs disk{};
  if (statvfs(folder_.c_str(), &disk) == 0 && disk.f_blocks != 0 &&
      uint64_t{disk.f_bavail} * disk.f_frsize < bytes_ + bytes_ / 4) {
    return false;
  }
  fd_ = open(folder_.c_str(), O_TMPFILE | O_WRONLY | O_CLOEXEC, 0600);
  const bool taken = fd_ >= 0 && fallocate(fd_, 0, 0, static_cast<off_t>(bytes_)) == 0;
  const bool full = !taken && (errno == ENOSPC || errno == EDQUOT);
  if (!taken) Release();
  held_ = !full;
  return held_;
}

void ReservedSpace::Release() {
  if (fd_ >= 0) close(std::exchange(fd_, -1));
  held_ = false;
}

}  // namespace kiwi::storage
