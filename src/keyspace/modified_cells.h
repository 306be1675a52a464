// Records when keys were last modified, for WATCH. Keys share a fixed number of cells by hash, and
// each cell holds the log index of the latest change to any of its keys. EXEC checks the cells
// during apply, so they are replicated state and part of checkpoints. One object per stripe,
// guarded by its lock.
#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <memory>
#include <span>

namespace kiwi::keyspace {

class ModifiedCells {
 public:
  static constexpr size_t kCells = 1024;

  static size_t CellOf(uint64_t hash, int db) {
    return ((hash >> 8) + static_cast<uint64_t>(db) * 0x9e3779b1) % kCells;
  }
  uint64_t at(size_t cell) const { return cells_ == nullptr ? 0 : cells_[cell]; }
  void Note(size_t cell, uint64_t log_index) {
    if (cells_ == nullptr) cells_ = std::make_unique<uint64_t[]>(kCells);
    cells_[cell] = std::max(cells_[cell], log_index);
  }
  // Prefetches a cell for Note().
  void Prefetch(size_t cell) const {
    if (cells_ != nullptr) __builtin_prefetch(&cells_[cell], /*write=*/1);
  }
  // Returns all cells, or an empty span if all are zero.
  std::span<const uint64_t> all() const { return {cells_.get(), cells_ == nullptr ? 0 : kCells}; }

 private:
  std::unique_ptr<uint64_t[]> cells_;  // null: all zero
};

}  // namespace kiwi::keyspace
