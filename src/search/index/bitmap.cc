#include "search/index/bitmap.h"

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <vector>

#include "base/bits.h"

namespace kiwi::search {
namespace {

// Works on blocks of a fixed size, which compilers vectorize even at -O2.
template <typename Combine>
void CombineWords(std::vector<uint64_t>& words, const std::vector<uint64_t>& other,
                  Combine combine) {
  uint64_t* const a = words.data();
  const uint64_t* const b = other.data();
  const size_t size = words.size();
  size_t i = 0;
  for (; i + 4 <= size; i += 4) {
    const uint64_t block[] = {combine(a[i], b[i]), combine(a[i + 1], b[i + 1]),
                              combine(a[i + 2], b[i + 2]), combine(a[i + 3], b[i + 3])};
    std::ranges::copy(block, a + i);
  }
  for (; i < size; ++i) a[i] = combine(a[i], b[i]);
}

}  // namespace

Bitmap Bitmap::Full(size_t size) {
  Bitmap full(size);
  std::ranges::fill(full.words_, ~uint64_t{0});
  if (size % 64 != 0) full.words_.back() >>= 64 - size % 64;
  return full;
}

size_t Bitmap::Count() const {
  return CountBits(
      {reinterpret_cast<const char*>(words_.data()), words_.size() * sizeof(uint64_t)});
}

void Bitmap::Unite(const Bitmap& other) {
  CombineWords(words_, other.words_, [](uint64_t a, uint64_t b) { return a | b; });
}

void Bitmap::Intersect(const Bitmap& other) {
  CombineWords(words_, other.words_, [](uint64_t a, uint64_t b) { return a & b; });
}

void Bitmap::Subtract(const Bitmap& other) {
  CombineWords(words_, other.words_, [](uint64_t a, uint64_t b) { return a & ~b; });
}

}  // namespace kiwi::search
