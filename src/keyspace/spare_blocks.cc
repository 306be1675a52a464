#include "keyspace/spare_blocks.h"

#include <malloc.h>

#include <algorithm>
#include <array>
#include <bit>
#include <cstdlib>
#include <new>
#include <utility>

#include "base/check.h"
#include "keyspace/memory.h"

// Null unless jemalloc is linked in.
extern "C" [[gnu::weak]] int mallctl(const char*, void*, size_t*, void*, size_t);

namespace kiwi::keyspace {
namespace {

// MALLOC_CONF=tcache:false asks that used_memory count no free blocks, so it covers these too.
bool ThreadCachesAreOff() {
  bool on = true;
  size_t size = sizeof(on);
  return mallctl != nullptr && mallctl("opt.tcache", &on, &size, nullptr, 0) == 0 && !on;
}

constexpr bool MayBeSpare(size_t class_bytes) {
  return class_bytes >= 16 && class_bytes < kLargeBlockBytes;
}

// Numbers the size classes that may be spare. There are at most four for each power of two.
constexpr size_t SpareClassOf(size_t class_bytes) {
  const size_t width = std::bit_width(class_bytes - 1);
  return 4 * width + ((class_bytes - 1) >> (width - 3) & 3);
}

struct SpareBlock {
  SpareBlock* next;
};

// Has no destructor, so that an access needs no check for initialization.
struct SpareLists {
  size_t room_bytes = 0;
  std::array<SpareBlock*, SpareClassOf(kLargeBlockBytes)> first{};  // By SpareClassOf.
};

constinit thread_local SpareLists t_spare_lists;

void FreeSpareBlocks() {
  for (SpareBlock* block : std::exchange(t_spare_lists, {}).first) {
    while (block != nullptr) std::free(std::exchange(block, block->next));
  }
}

// The processor's own prefetcher takes over for the rest of a longer block.
void PrefetchSpareBlock(const SpareBlock* block, size_t bytes) {
  constexpr size_t kBytesMax = 1 << 10;
  constexpr size_t kLineBytes = 64;
  for (size_t at = 0; at < std::min(bytes, kBytesMax); at += kLineBytes)
    __builtin_prefetch(reinterpret_cast<const char*>(block) + at, /*rw=*/1);
}

}  // namespace

void ResetSpareBlocks(size_t bytes_max) {
  struct FreeAtThreadExit {
    ~FreeAtThreadExit() { FreeSpareBlocks(); }
  };
  thread_local const FreeAtThreadExit at_exit;
  FreeSpareBlocks();
  t_spare_lists.room_bytes = ThreadCachesAreOff() ? 0 : bytes_max;
}

void* TakeBlock(size_t bytes) {
  const size_t class_bytes = AllocationSize(bytes);
  if (!MayBeSpare(class_bytes)) return Allocate(bytes);
  SpareBlock*& first = t_spare_lists.first[SpareClassOf(class_bytes)];
  if (first == nullptr) return Allocate(bytes);
  SpareBlock* const block = std::exchange(first, first->next);
  t_spare_lists.room_bytes += class_bytes;
  if (first != nullptr) PrefetchSpareBlock(first, bytes);
  return block;
}

void ReturnBlock(void* block, size_t class_bytes) {
  if (block == nullptr || !MayBeSpare(class_bytes) || class_bytes > t_spare_lists.room_bytes)
    return std::free(block);
  KIWI_DCHECK(
      class_bytes == AllocationSize(class_bytes) && class_bytes <= malloc_usable_size(block),
      "the block has another size class");
  t_spare_lists.room_bytes -= class_bytes;
  SpareBlock*& first = t_spare_lists.first[SpareClassOf(class_bytes)];
  first = new (block) SpareBlock{first};
}

}  // namespace kiwi::keyspace
