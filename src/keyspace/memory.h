// Allocation sizes. What is asked for is rounded up to jemalloc's size classes here, so that the
// spare bytes of a class are used and accounted without asking the allocator.
#pragma once

#include <bit>
#include <cstddef>
#include <cstdlib>
#include <iterator>
#include <vector>

#include "base/check.h"

namespace kiwi::keyspace {

// The smallest size class that holds n bytes: four a doubling above 128, multiples of 16 below.
constexpr size_t AllocationSize(size_t n) {
  if (n <= 8) return 8;
  if (n <= 128) return (n + 15) & ~size_t{15};
  const size_t spacing = size_t{1} << (std::bit_width(n - 1) - 3);
  return (n + spacing - 1) & ~(spacing - 1);
}

static_assert(AllocationSize(92) == 96 && AllocationSize(129) == 160);
static_assert(AllocationSize(256) == 256 && AllocationSize(257) == 320);

// Never null. Running out of memory ends the process: the log holds what was acknowledged.
inline void* Allocate(size_t n) {
  void* p = std::malloc(AllocationSize(n));
  KIWI_CHECK(p != nullptr, "out of memory");
  return p;
}

// Returns the array with room for `count` elements instead of `old_count`, and with those that both have. It moves only if
// its size class changes. An array without elements is null.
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

// Halves the capacity of a vector that is down to a quarter of it, so that it does not move each time an element
// comes and goes.
template <typename T>
void ShrinkIfSparse(std::vector<T>* items) {
  if (items->size() * 4 > items->capacity()) return;
  std::vector<T> smaller;
  smaller.reserve(items->capacity() / 2);
  smaller.assign(std::make_move_iterator(items->begin()), std::make_move_iterator(items->end()));
  items->swap(smaller);
}

}  // namespace kiwi::keyspace
