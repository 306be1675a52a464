// A library for LD_PRELOAD that delays a process's syncs: all of them as simulated_disk() in
// disturbance.py describes, or some of them if its variables are not set.
#include <fcntl.h>
#include <sys/file.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <atomic>
#include <cstdlib>
#include <random>

namespace {

void AwaitUnlocked(const char* path) {
  const int fd = open(path, O_RDONLY | O_CLOEXEC);
  if (fd < 0) return;
  flock(fd, LOCK_SH);
  close(fd);
}

void Delay() {
  const char* const us_min = std::getenv("SLOW_SYNC_US_MIN");
  const char* const us_max = std::getenv("SLOW_SYNC_US_MAX");
  if (const char* const path = std::getenv("SLOW_SYNC_STALL_FILE")) AwaitUnlocked(path);
  if (us_min != nullptr && us_max != nullptr) {
    thread_local std::minstd_rand random(static_cast<unsigned>(gettid()));
    std::uniform_int_distribution<int> delay_us(std::atoi(us_min), std::atoi(us_max));
    usleep(static_cast<useconds_t>(delay_us(random)));
    return;
  }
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
