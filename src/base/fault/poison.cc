#include "base/fault/poison.h"

#include <alloca.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <unistd.h>

#include <chrono>
#include <csignal>
#include <cstdio>
#include <new>
#include <thread>

#include "base/check.h"

namespace kiwi::fault {
namespace {

[[noreturn]] void Hang() {
  for (;;) pause();
}

[[noreturn]] void Spin() {
  for (;;) getppid();
}

[[noreturn]] void OverflowStack() {
  for (;;) *static_cast<volatile char*>(alloca(1024)) = 0;
}

void LeakUntilKilled() {
  for (int megabytes = 0; megabytes < 256; ++megabytes) {
    constexpr int kFlags = MAP_PRIVATE | MAP_ANONYMOUS | MAP_POPULATE;
    if (mmap(nullptr, 1 << 20, PROT_READ | PROT_WRITE, kFlags, -1, 0) == MAP_FAILED) break;
    std::this_thread::sleep_for(std::chrono::milliseconds(4));
  }
  raise(SIGKILL);
}

}  // namespace

void RunPoison(std::span<const std::string_view> args) {
  constexpr std::string_view kPrefix = "poison:";
  for (const std::string_view arg : args) {
    if (!arg.starts_with(kPrefix)) continue;
    const rlimit no_core_dump{};
    setrlimit(RLIMIT_CORE, &no_core_dump);
    std::fputs("fault injected kind=poison\n", stderr);  // Bypasses KIWI_LOG.
    const std::string_view effect = arg.substr(kPrefix.size());
    if (effect == "hang") Hang();
    if (effect == "spin") Spin();
    if (effect == "kill") raise(SIGKILL);
    if (effect == "leak") LeakUntilKilled();
    if (effect == "segfault") raise(SIGSEGV);
    if (effect == "stack-overflow") OverflowStack();
    if (effect == "bad-alloc") throw std::bad_alloc();
    KIWI_CHECK(effect != "failed-check", "fault.poison has planted this failure");
  }
}

}  // namespace kiwi::fault
