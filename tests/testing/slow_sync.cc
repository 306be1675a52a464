// A library for LD_PRELOAD that delays some of a process's syncs. See disturbance.py.
#include <fcntl.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <atomic>

namespace {

void Delay() {
  static std::atomic<unsigned> syncs{static_cast<unsigned>(getpid())};
  const unsigned count = ++syncs;
  if (count % 8 == 0) usleep(count % 256 == 0 ? 100'000 : 5'000);
}

}  // namespace

extern "C" int fsync(int fd) {
  Delay();
  return static_cast<int>(syscall(SYS_fsync, fd));
}

extern "C" int fdatasync(int fd) {
  Delay();
  return static_cast<int>(syscall(SYS_fdatasync, fd));
}

extern "C" ssize_t pwrite64(int fd, const void* bytes, size_t size, off64_t offset) {
  if ((fcntl(fd, F_GETFL) & O_DSYNC) != 0) Delay();
  return syscall(SYS_pwrite64, fd, bytes, size, offset);
}
