// A set of 64-bit hashes in one array, so that an insertion allocates nothing. Not thread-safe.
#pragma once

#include <cstddef>
#include <cstdint>
#include <utility>
#include <vector>

namespace kiwi::request {

// Uses linear probing. Hashes that differ only in their lowest bit count as equal.
class HashSet {
 public:
  // Returns false if the hash is already present.
  bool Insert(uint64_t hash) {
    if (2 * size_ >= cells_.size()) Grow();
    uint64_t& cell = cells_[Find(hash)];
    if (cell != 0) return false;
    cell = hash | 1;
    ++size_;
    return true;
  }

  // The hash must be present.
  void Erase(uint64_t hash) {
    // Moves up each following hash that could no longer be found across the gap.
    size_t gap = Find(hash);
    for (size_t i = Wrap(gap + 1); cells_[i] != 0; i = Wrap(i + 1)) {
      if (Wrap(i - Home(cells_[i])) >= Wrap(i - gap)) cells_[std::exchange(gap, i)] = cells_[i];
    }
    cells_[gap] = 0;
    if (--size_ == 0 && cells_.size() > kKeptCellsMax) cells_ = std::vector<uint64_t>(kCellsMin);
  }

 private:
  static constexpr size_t kCellsMin = 256;
  static constexpr size_t kKeptCellsMax = 32 << 10;

  size_t Wrap(size_t i) const { return i & (cells_.size() - 1); }
  size_t Home(uint64_t hash) const { return Wrap(hash >> 1); }
  // Returns the cell that holds the hash, or else the empty one where it belongs.
  size_t Find(uint64_t hash) const {
    size_t i = Home(hash);
    while (cells_[i] != 0 && cells_[i] != (hash | 1)) i = Wrap(i + 1);
    return i;
  }
  void Grow() {
    const std::vector<uint64_t> old =
        std::exchange(cells_, std::vector<uint64_t>(2 * cells_.size()));
    for (const uint64_t hash : old) {
      if (hash != 0) cells_[Find(hash)] = hash;
    }
  }

  std::vector<uint64_t> cells_ = std::vector<uint64_t>(kCellsMin);  // 0 marks an empty cell.
  size_t size_ = 0;
};

}  // namespace kiwi::request
