// Measures the memory of the process and of the machine.
#pragma once

#include <cstdint>
#include <optional>
#include <string>

namespace kiwi::memory {

struct AllocatorStats {
  std::string name;        // "jemalloc-5.3.0" or "libc"
  uint64_t allocated = 0;  // Bytes that the program uses.
  uint64_t active = 0;     // Bytes in pages with at least one allocation.
  uint64_t resident = 0;   // Bytes of physical memory that the allocator holds.

  // Returns the free bytes in the active pages, which only defragmentation can release.
  uint64_t wasted() const { return active > allocated ? active - allocated : 0; }
};

AllocatorStats ReadAllocator();
// Returns the allocator's human-readable report, or an empty string if it has none.
std::string ReadAllocatorReport();
// Returns the fraction of the heap block's slab that is free, or 0 without jemalloc.
double FreeShareOfSlab(const void* block);
// Returns the sum of all that the calling thread has ever allocated, or 0 without jemalloc. Takes a
// few nanoseconds.
uint64_t BytesAllocatedByThread();
// Turns the allocator's cache for the calling thread on or off.
void UseThreadCache(bool on);
// Restarts the allocator's background threads, which do not survive a fork.
void RestartAllocatorThreads();

// Returns the resident set size of this process.
uint64_t ResidentBytes();
// Returns the resident memory without the pages of files, such as the program's code, which the
// kernel can drop and shares between processes.
uint64_t PrivateBytes();
// Returns the size of the machine's RAM.
uint64_t PhysicalBytes();
// Returns how much RAM the machine can give to processes without swapping, or nullopt if that is
// unknown.
std::optional<uint64_t> AvailableBytes();
// Returns the lowest memory limit of this process's control group and its ancestors, in bytes, or
// nullopt if there is none. Containers and systemd units set such limits. /proc and /sys are looked
// up below `root`.
std::optional<uint64_t> CgroupLimitBytes(const std::string& root = "");
// Returns the most memory that this process can get: its cgroup's limit, or the machine's RAM.
uint64_t LimitBytes();

// The share of the limit that requests may fill. Writes stop at 90 % (request/memory/pressure.h),
// so a full node can still be read.
inline constexpr uint64_t kUsablePercent = 93;

struct Usage {
  uint64_t limit_bytes = 0;
  uint64_t unreclaimable_bytes = 0;  // Without the page cache, which the kernel drops if it must.

  // Return the distance from `percent` of the limit, or 0 on its other side.
  uint64_t BytesAbove(uint64_t percent) const;
  uint64_t BytesBelow(uint64_t percent) const;
};
// Returns the usage of the cgroup whose limit CgroupLimitBytes returns.
std::optional<Usage> ReadCgroupUsage(const std::string& root = "");
// Returns the usage of the container, or else of the machine. Other processes count only if this
// one takes a third of the limit, because it could not make up for them otherwise.
Usage ReadUsage();
// Returns the size of the address space, and its limit (ulimit -v).
Usage ReadAddressSpaceUsage();

}  // namespace kiwi::memory
