// A library for LD_PRELOAD that lets instructions.py run a node under callgrind.
//
// A node that restarts itself, to become a member, continues under the command in RESTART_COMMAND.
//
// The file in SLOW_CLOCKS_FILE holds two 64-bit numbers, which are 0 at first. Once they are a
// monotonic time and a wall time in nanoseconds, clocks and timeouts run kSlowdown times slower
// from that moment on, so that no link times out and no timer dominates the counts.
#include <dlfcn.h>
#include <fcntl.h>
#include <pthread.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/timerfd.h>
#include <unistd.h>

#include <cstdint>
#include <cstdlib>
#include <ctime>
#include <sstream>
#include <string>
#include <vector>

namespace {

constexpr int kSlowdown = 100;
constexpr int64_t kNsPerSecond = 1'000'000'000;
constexpr int64_t kForeverNs = 1'000'000 * kNsPerSecond;  // Longer waits would overflow.

const volatile int64_t* MapOrigins() {
  const char* const path = std::getenv("SLOW_CLOCKS_FILE");
  const int fd = path == nullptr ? -1 : open(path, O_RDONLY | O_CLOEXEC);
  void* const origins = mmap(nullptr, 2 * sizeof(int64_t), PROT_READ, MAP_SHARED, fd, 0);
  if (origins == MAP_FAILED) std::abort();
  close(fd);
  return static_cast<const volatile int64_t*>(origins);
}

// Null while the constructors of earlier libraries run.
const volatile int64_t* const origins = MapOrigins();

// Returns the time since which the clock runs slowly, or 0 if it does not.
int64_t Origin(clockid_t clock) {
  if (origins == nullptr) return 0;
  if (clock == CLOCK_MONOTONIC || clock == CLOCK_MONOTONIC_COARSE) return origins[0];
  return clock == CLOCK_REALTIME ? origins[1] : 0;
}

int Slowdown() { return Origin(CLOCK_MONOTONIC) == 0 ? 1 : kSlowdown; }
int64_t ToNs(const timespec& time) { return time.tv_sec * kNsPerSecond + time.tv_nsec; }
timespec FromNs(int64_t ns) { return {.tv_sec = ns / kNsPerSecond, .tv_nsec = ns % kNsPerSecond}; }

}  // namespace

extern "C" int clock_gettime(clockid_t clock, timespec* time) noexcept {
  const auto result = static_cast<int>(syscall(SYS_clock_gettime, clock, time));
  const int64_t origin = Origin(clock);
  if (origin != 0) *time = FromNs(origin + (ToNs(*time) - origin) / kSlowdown);
  return result;
}

extern "C" int pthread_cond_clockwait(pthread_cond_t* condition, pthread_mutex_t* mutex,
                                      clockid_t clock, const timespec* deadline) {
  static const auto wait =
      reinterpret_cast<decltype(&pthread_cond_clockwait)>(dlsym(RTLD_NEXT, __func__));
  const int64_t origin = Origin(clock);
  const int64_t span_ns = ToNs(*deadline) - origin;
  const timespec real =
      origin != 0 && span_ns < kForeverNs ? FromNs(origin + span_ns * kSlowdown) : *deadline;
  return wait(condition, mutex, clock, &real);
}

extern "C" int epoll_wait(int poll, epoll_event* events, int events_max, int timeout_ms) {
  return epoll_pwait(poll, events, events_max,
                     timeout_ms > 0 ? timeout_ms * Slowdown() : timeout_ms, nullptr);
}

// Supports only relative timers that fire once.
extern "C" int timerfd_settime(int fd, int flags, const itimerspec* timer,
                               itimerspec* old) noexcept {
  const itimerspec slow{.it_interval = {}, .it_value = FromNs(ToNs(timer->it_value) * Slowdown())};
  return static_cast<int>(syscall(SYS_timerfd_settime, fd, flags, &slow, old));
}

// RESTART_COMMAND replaces the program. Its words are separated by newlines.
extern "C" int execv(const char* /*path*/, char* const arguments[]) noexcept {
  const char* const text = std::getenv("RESTART_COMMAND");
  if (text == nullptr) std::abort();
  std::istringstream lines(text);
  std::vector<std::string> words;
  for (std::string word; std::getline(lines, word);) words.push_back(word);
  std::vector<char*> command;
  command.reserve(words.size());
  for (std::string& word : words) command.push_back(word.data());
  for (size_t i = 1; arguments[i] != nullptr; ++i) command.push_back(arguments[i]);
  command.push_back(nullptr);
  return execvp(command[0], command.data());
}
