#include "base/memory_usage.h"

#include <malloc.h>
#include <sys/resource.h>
#include <sys/sysinfo.h>
#include <unistd.h>

#include <algorithm>
#include <cstddef>
#include <fstream>
#include <map>
#include <string>
#include <utility>

#include "base/cgroup.h"

// These weak symbols are null unless jemalloc is linked in. Sanitizer builds and kiwi-ctl are built
// without it.
extern "C" {
[[gnu::weak]] int mallctl(const char* name, void* old, size_t* old_length, void* fresh,
                          size_t fresh_length);
[[gnu::weak]] void malloc_stats_print(void (*write)(void*, const char*), void* opaque,
                                      const char* options);
}

namespace kiwi::memory {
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
  mallctl("epoch", &epoch, &length, &epoch, length);  // Refreshes the statistics.
  const std::string version = Read<const char*>("version") ? Read<const char*>("version") : "";
  stats.name = "jemalloc-" + version.substr(0, version.find('-'));
  stats.allocated = Read<size_t>("stats.allocated");
  stats.active = Read<size_t>("stats.active");
  stats.resident = Read<size_t>("stats.resident");
  return stats;
}

double FreeShareOfSlab(const void* block) {
  struct {
    size_t free_regions;
    size_t regions;
    size_t bytes;
  } slab{};
  size_t length = sizeof(slab);
  const bool known =
      mallctl != nullptr && mallctl("experimental.utilization.batch_query", &slab, &length,
                                    static_cast<void*>(&block), sizeof(block)) == 0;
  return known ? static_cast<double>(slab.free_regions) / static_cast<double>(slab.regions) : 0;
}

uint64_t BytesAllocatedByThread() {
  thread_local const uint64_t* const counter =
      mallctl != nullptr ? Read<uint64_t*>("thread.allocatedp") : nullptr;
  return counter != nullptr ? *counter : 0;
}

void UseThreadCache(bool on) {
  if (mallctl != nullptr) mallctl("thread.tcache.enabled", nullptr, nullptr, &on, sizeof(on));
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

namespace {

struct Cgroup {
  std::string folder;
  uint64_t limit_bytes = 0;
};

std::map<std::string, uint64_t> ReadMemoryStat(const std::string& folder) {
  std::map<std::string, uint64_t> stat;
  std::ifstream file(folder + "/memory.stat");
  for (std::string name; file >> name;) file >> stat[name];
  return stat;
}

std::optional<Cgroup> FindTightestCgroup(const std::string& root) {
  std::optional<Cgroup> tightest;
  const auto consider = [&tightest](const std::string& folder, uint64_t limit_bytes) {
    if (!tightest || limit_bytes < tightest->limit_bytes) tightest = {folder, limit_bytes};
  };
  std::string outermost_v1;
  for (const std::string& folder : CgroupFolders("memory", root)) {
    // Above memory.high, the kernel throttles a process that has nothing to reclaim until it
    // stands still. The value "max" means no limit.
    uint64_t bytes = 0;
    if (std::ifstream(folder + "/memory.max") >> bytes) consider(folder, bytes);
    if (std::ifstream(folder + "/memory.high") >> bytes) consider(folder, bytes);
    if (std::ifstream(folder + "/memory.limit_in_bytes") >> bytes) {
      consider(folder, bytes);
      outermost_v1 = folder;
    }
  }
  if (outermost_v1.empty()) return tightest;
  // Version 1 also reports the limits of the ancestors that a container cannot see.
  const std::map<std::string, uint64_t> stat = ReadMemoryStat(outermost_v1);
  if (const auto inherited = stat.find("hierarchical_memory_limit"); inherited != stat.end())
    consider(outermost_v1, inherited->second);
  return tightest;
}

struct ResidentMemory {
  uint64_t bytes = 0;
  uint64_t file_bytes = 0;  // a part of `bytes`
  uint64_t mapped_bytes = 0;
};

ResidentMemory ReadResidentMemory() {
  std::ifstream statm("/proc/self/statm");
  uint64_t size = 0;
  uint64_t resident = 0;
  uint64_t shared = 0;
  statm >> size >> resident >> shared;
  const auto page_bytes = static_cast<uint64_t>(sysconf(_SC_PAGESIZE));
  return {.bytes = resident * page_bytes,
          .file_bytes = shared * page_bytes,
          .mapped_bytes = size * page_bytes};
}

}  // namespace

uint64_t ResidentBytes() { return ReadResidentMemory().bytes; }

uint64_t PrivateBytes() {
  const ResidentMemory memory = ReadResidentMemory();
  return memory.bytes - memory.file_bytes;
}

uint64_t PhysicalBytes() {
  struct sysinfo system{};
  sysinfo(&system);
  return uint64_t{system.totalram} * system.mem_unit;
}

std::optional<uint64_t> AvailableBytes() {
  std::ifstream meminfo("/proc/meminfo");
  for (std::string word; meminfo >> word;) {
    if (uint64_t kib = 0; word == "MemAvailable:" && meminfo >> kib) return kib * 1024;
  }
  return std::nullopt;
}

std::optional<uint64_t> CgroupLimitBytes(const std::string& root) {
  const std::optional<Cgroup> group = FindTightestCgroup(root);
  return group ? std::optional(group->limit_bytes) : std::nullopt;
}

uint64_t LimitBytes() { return std::min(PhysicalBytes(), CgroupLimitBytes().value_or(UINT64_MAX)); }

std::optional<Usage> ReadCgroupUsage(const std::string& root) {
  const std::optional<Cgroup> group = FindTightestCgroup(root);
  if (!group) return std::nullopt;
  std::map<std::string, uint64_t> stat = ReadMemoryStat(group->folder);
  const bool v1 = stat.contains("total_rss");
  return Usage{.limit_bytes = group->limit_bytes,
               .unreclaimable_bytes = v1 ? stat["total_rss"] + stat["total_shmem"]
                                         : stat["anon"] + stat["shmem"] + stat["sock"] +
                                               stat["kernel_stack"] + stat["pagetables"] +
                                               stat["slab_unreclaimable"]};
}

uint64_t Usage::BytesAbove(uint64_t percent) const {
  return unreclaimable_bytes - std::min(unreclaimable_bytes, limit_bytes / 100 * percent);
}

uint64_t Usage::BytesBelow(uint64_t percent) const {
  const uint64_t mark = limit_bytes / 100 * percent;
  return mark - std::min(mark, unreclaimable_bytes);
}

Usage ReadUsage() {
  static const uint64_t limit = LimitBytes();
  const Usage own{.limit_bytes = limit, .unreclaimable_bytes = PrivateBytes()};
  if (own.unreclaimable_bytes < limit / 3) return own;
  Usage all = own;
  if (limit < PhysicalBytes()) {
    all = ReadCgroupUsage().value_or(own);
  } else {
    all.unreclaimable_bytes = limit - std::min(limit, AvailableBytes().value_or(limit));
  }
  // The kernel updates its statistics lazily.
  all.unreclaimable_bytes = std::max(all.unreclaimable_bytes, own.unreclaimable_bytes);
  return all;
}

Usage ReadAddressSpaceUsage() {
  rlimit limit{};
  if (getrlimit(RLIMIT_AS, &limit) != 0 || limit.rlim_cur == RLIM_INFINITY)
    return {.limit_bytes = UINT64_MAX};
  // jemalloc keeps the addresses of the pages that it has returned, and uses them again.
  uint64_t reusable = 0;
  if (mallctl != nullptr) {
    ReadAllocator();
    reusable = Read<size_t>("stats.retained");
  }
  const uint64_t mapped = ReadResidentMemory().mapped_bytes;
  return {.limit_bytes = limit.rlim_cur,
          .unreclaimable_bytes = mapped - std::min(mapped, reusable)};
}

}  // namespace kiwi::memory
