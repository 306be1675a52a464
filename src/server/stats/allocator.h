// What the memory allocator knows: jemalloc's figures where the binary is linked with it, else the
// C library's.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>

namespace kiwi::server {

struct AllocatorStats {
  std::string name;        // "jemalloc-5.3.0" or "libc"
  uint64_t allocated = 0;  // bytes in use by the program
  uint64_t active = 0;     // bytes in pages that hold any of them
  uint64_t resident = 0;   // bytes of physical memory held
};

AllocatorStats ReadAllocator();
// A report for people; empty when the allocator has none.
std::string ReadAllocatorReport();
// Moves a block of malloc out of a slab that is less than three quarters full, and returns where it is now.
void* MoveIfSparse(void* block, size_t size);
// Starts the allocator's background threads again, which a forked process has lost.
void RestartAllocatorThreads();

}  // namespace kiwi::server
