// Passes the memory of removed values to the next values of the same size class.
//
// A full cache frees and allocates hundreds of equal blocks in turn. That overflows the allocator's
// thread cache, and each block that comes back from its arena misses the processor's cache. So a
// thread may keep the blocks that it frees. It then knows which one it will use next, and
// prefetches it.
#pragma once

#include <cstddef>

namespace kiwi::keyspace {

// GCC and Clang announce AddressSanitizer in different ways.
#if defined(__SANITIZE_ADDRESS__)
#define KIWI_ADDRESS_SANITIZER
#elif defined(__has_feature)
#if __has_feature(address_sanitizer)
#define KIWI_ADDRESS_SANITIZER
#endif
#endif

// The limit for a net loop, which covers the writes of a busy iteration.
#ifdef KIWI_ADDRESS_SANITIZER
inline constexpr size_t kSpareBlockBytesMax = 0;  // A reuse would hide a use after free.
#else
inline constexpr size_t kSpareBlockBytesMax = 1 << 20;
#endif

// Frees the calling thread's spare blocks, and lets it keep up to `bytes_max` from now on. A thread
// keeps none until its first call. It must then repeat the call regularly, because each spare block
// prevents the allocator from releasing a slab.
void ResetSpareBlocks(size_t bytes_max);

// Works like Allocate (memory.h), but prefers a spare block. Any thread may free the result.
void* TakeBlock(size_t bytes);
// Keeps or frees `block`, which is null or has the size class `class_bytes`.
void ReturnBlock(void* block, size_t class_bytes);

}  // namespace kiwi::keyspace
