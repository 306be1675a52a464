#include "server/stats/allocator.h"

#include <malloc.h>

#include <cstddef>
#include <cstring>

// Of jemalloc, if it is linked in (sanitizer builds bring an allocator of their own).
extern "C" {
[[gnu::weak]] int mallctl(const char* name, void* old, size_t* old_length, void* fresh,
                          size_t fresh_length);
[[gnu::weak]] void* mallocx(size_t size, int flags);
[[gnu::weak]] void dallocx(void* block, int flags);
[[gnu::weak]] void malloc_stats_print(void (*write)(void*, const char*), void* opaque,
                                      const char* options);
}

namespace kiwi::server {
namespace {

template <typename T>
T Read(const char* name) {
  T value{};
  size_t length = sizeof(value);
  return mallctl(name, &value, &length, nullptr, 0) == 0 ? value : T{};
}

}  // namespace

AllocatorStats ReadAllocator() {
  AllocatorStats stats;
  if (mallctl == nullptr) {
    const struct mallinfo2 info = mallinfo2();
    stats.name = "libc";
    stats.allocated = info.uordblks + info.hblkhd;
    stats.active = stats.allocated;
    stats.resident = info.arena + info.hblkhd;
    return stats;
  }
  uint64_t epoch = 1;
  size_t length = sizeof(epoch);
  mallctl("epoch", &epoch, &length, &epoch, length);  // refreshes the figures
  const std::string version = Read<const char*>("version") ? Read<const char*>("version") : "";
  stats.name = "jemalloc-" + version.substr(0, version.find('-'));
  stats.allocated = Read<size_t>("stats.allocated");
  stats.active = Read<size_t>("stats.active");
  stats.resident = Read<size_t>("stats.resident");
  return stats;
}

void* MoveIfSparse(void* block, size_t size) {
  // MALLOCX_TCACHE_NONE: the thread's cache would hand out the holes that were just made.
  constexpr int kNoThreadCache = 1 << 8;
  struct {
    size_t free_regions;
    size_t regions;
    size_t bytes;
  } slab{};
  size_t length = sizeof(slab);
  if (mallctl == nullptr ||
      mallctl("experimental.utilization.batch_query", &slab, &length, static_cast<void*>(&block),
              sizeof(block)) != 0 ||
      slab.free_regions * 4 <= slab.regions)
    return block;
  void* const moved = mallocx(size, kNoThreadCache);
  if (moved == nullptr) return block;
  std::memcpy(moved, block, size);
  dallocx(block, kNoThreadCache);
  return moved;
}

void RestartAllocatorThreads() {
  bool on = true;
  if (mallctl != nullptr) mallctl("background_thread", nullptr, nullptr, &on, sizeof(on));
}

std::string ReadAllocatorReport() {
  std::string report;
  if (malloc_stats_print != nullptr) {
    malloc_stats_print(
        [](void* out, const char* text) { static_cast<std::string*>(out)->append(text); }, &report,
        "");
  }
  return report;
}

}  // namespace kiwi::server
