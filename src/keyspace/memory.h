// Allocation helpers. Requests are rounded up to jemalloc's size classes, so that callers can use
// and account for the whole allocation without asking the allocator for its size.
#pragma once

#include <bit>
#include <cstddef>
#include <cstdlib>
#include <iterator>
#include <vector>

#include "base/check.h"

namespace kiwi::keyspace {

// Returns the smallest size class that holds n bytes: multiples of 16 up to 128, then four classes
// per doubling.
constexpr size_t AllocationSize(size_t n) {
  if (n <= 8) return 8;
  if (n <= 128) return (n + 15) & ~size_t{15};
  const size_t spacing = size_t{1} << (std::bit_width(n - 1) - 3);
  return (n + spacing - 1) & ~(spacing - 1);
}

static_assert(AllocationSize(92) == 96 && AllocationSize(129) == 160);
static_assert(AllocationSize(256) == 256 && AllocationSize(257) == 320);

// jemalloc adds a page to a large block, to start it at a random cache line.
inline constexpr size_t kLargeBlockBytes = 16 << 10;
inline constexpr size_t kLargeBlockPadding = 4 << 10;
// Returns the memory that a block of a size class takes.
constexpr size_t FootprintOf(size_t block) {
  return block + (block >= kLargeBlockBytes ? kLargeBlockPadding : 0);
}

// Never returns null. Running out of memory aborts, which is safe because acknowledged writes are
// in the log.
inline void* Allocate(size_t n) {
  void* p = std::malloc(AllocationSize(n));
  KIWI_CHECK(p != nullptr, "out of memory");
  return p;
}

// Resizes an array from `old_count` to `count` elements, keeping the common prefix. Reallocates
// only if the size class changes. An empty array is null.
template <typename T>
T* ResizeArray(T* items, size_t old_count, size_t count) {
  const size_t bytes = AllocationSize(count * sizeof(T));
  if (count == 0) {
    std::free(static_cast<void*>(items));
    return nullptr;
  }
  if (old_count != 0 && bytes == AllocationSize(old_count * sizeof(T))) return items;
  void* const moved = std::realloc(static_cast<void*>(items), bytes);
  KIWI_CHECK(moved != nullptr, "out of memory");
  return static_cast<T*>(moved);
}

// Halves the capacity of a vector that is at most a quarter full. With a threshold of one half,
// alternately adding and removing one element could cause a reallocation every time.
template <typename T>
void ShrinkIfSparse(std::vector<T>* items) {
  if (items->size() * 4 > items->capacity()) return;
  std::vector<T> smaller;
  smaller.reserve(items->capacity() / 2);
  smaller.assign(std::make_move_iterator(items->begin()), std::make_move_iterator(items->end()));
  items->swap(smaller);
}

}  // namespace kiwi::keyspace
