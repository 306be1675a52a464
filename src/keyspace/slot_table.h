// The keys of one slot of one database: an extendible hash table over the top bits of the seeded
// hash. A full leaf splits in two, and the directory of leaf pointers doubles when a leaf needs
// more bits. At most one leaf is ever rehashed at a time. Keys are ordered by hash, so a position
// stays meaningful across insertions and removals.
#pragma once

#include <cstdint>

#include "base/function_ref.h"
#include "keyspace/leaf.h"

namespace kiwi::keyspace {

class SlotTable {
 public:
  // A table uses at most the top 32 bits of a hash.
  static constexpr int kDepthMax = 32;

  SlotTable() = default;
  ~SlotTable();  // Also frees the objects and their bodies.
  SlotTable(const SlotTable&) = delete;
  SlotTable& operator=(const SlotTable&) = delete;

  size_t count() const { return count_; }
  // Returns the leaf that covers the hash, or null if there is none yet.
  Leaf* LeafFor(uint64_t hash) const {
    if (depth_ == 0) return leaf_;
    return directory_[hash >> (64 - depth_)];
  }
  Object* Find(uint64_t hash, std::string_view key) const;
  // Prefetches the cache line that LeafFor(hash) reads.
  void PrefetchLeafPointer(uint64_t hash) const {
    if (depth_ > 0) __builtin_prefetch(directory_ + (hash >> (64 - depth_)));
  }

  // Puts an empty leaf where LeafFor(hash) is null.
  Leaf* AddLeaf(uint64_t hash);
  // Returns true if the leaf for the hash must split before another object fits.
  bool NeedsSplit(uint64_t hash) const;
  // Splits the leaf for the hash. rehash gives an object's hash.
  void Split(uint64_t hash, FunctionRef<uint64_t(const Object&)> rehash);
  // Requires !NeedsSplit(hash). Returns the leaf, which may have moved.
  Leaf* Insert(uint64_t hash, Object* object);
  // Takes the i-th object out of the leaf for the hash; the caller owns it.
  Leaf* RemoveAt(uint64_t hash, size_t i);

  // Visits the leaves in hash order, starting with the one that covers `from`, until `visit`
  // returns false.
  void ForEachLeaf(uint64_t from, FunctionRef<bool(uint64_t first_hash, Leaf& leaf)> visit) const;
  // Installs a leaf from a checkpoint, deepening the directory as needed. Returns false if it
  // overlaps another.
  bool Install(uint64_t first_hash, Leaf* leaf);

  size_t directory_bytes() const;

 private:
  static size_t LeafStart(uint64_t hash, int depth, int directory_depth);
  size_t DirectorySize() const { return size_t{1} << depth_; }
  bool MaySplit(const Leaf& leaf) const;
  void Deepen();
  void Point(uint64_t hash, int depth, Leaf* leaf);
  Leaf* Resized(uint64_t hash, Leaf* leaf, size_t capacity);

  union {
    Leaf* leaf_ = nullptr;  // depth_ == 0
    Leaf** directory_;
  };
  uint32_t count_ = 0;
  int32_t depth_ = 0;
};

static_assert(sizeof(SlotTable) == 16);

}  // namespace kiwi::keyspace
