#include "storage/fs/reserved_space.h"

#include <fcntl.h>

#include <cerrno>

#include "storage/fs/filesystem.h"

namespace kiwi::storage {

bool ReservedSpace::Take() {
  if (held_) return true;
  // Check first, because a failed fallocate would briefly fill the disk.
  const Result<DiskSpace> disk = DiskSpaceOf(folder_);
  if (disk.ok() && disk->free_bytes < bytes_ + bytes_ / 4) return false;
  fd_.Reset(open(folder_.c_str(), O_TMPFILE | O_WRONLY | O_CLOEXEC, 0600));
  const bool taken = fd_.get() >= 0 && fallocate(fd_.get(), 0, 0, static_cast<off_t>(bytes_)) == 0;
  const bool full = !taken && (errno == ENOSPC || errno == EDQUOT);
  if (!taken) Release();
  held_ = !full;
  return held_;
}

void ReservedSpace::Release() {
  fd_.Reset();
  held_ = false;
}

}  // namespace kiwi::storage
