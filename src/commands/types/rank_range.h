// Ranges of positions, as LRANGE and ZRANGE take them.
#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>

namespace kiwi::commands {

// Ranks [begin, end).
struct RankRange {
  size_t begin = 0;
  size_t end = 0;
  size_t size() const { return end - begin; }
};

// From the first to the last, both included; below 0 they count from the end of `size` elements.
inline RankRange RanksBetween(int64_t first, int64_t last, size_t size) {
  const auto count = static_cast<int64_t>(size);
  first = std::max<int64_t>(first < 0 ? first + count : first, 0);
  last = std::min(last < 0 ? last + count : last, count - 1);
  if (first > last) return {};
  return {static_cast<size_t>(first), static_cast<size_t>(last) + 1};
}

}  // namespace kiwi::commands
