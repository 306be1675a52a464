// An extendible hash table that holds one database's keys for one hash slot.
//
// The top bits of a key's seeded hash select an entry in a directory, which points to a small leaf.
// A full leaf splits in two by the next hash bit, and the directory doubles when a leaf needs more
// bits than the directory uses. So growth rehashes only one leaf at a time, never the whole table.
// Two sparse halves merge again, and the directory halves once no leaf needs its last bit.
// Because the leaves are ordered by hash, a hash value identifies a position in the table
// regardless of insertions and removals. SCAN, cursors and checkpoints rely on that to resume after
// they have released the lock.
#pragma once

#include <array>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <string_view>

#include "base/function_ref.h"
#include "keyspace/object.h"

namespace kiwi::keyspace {

class Mover;

// --- leaves ---
//
// A leaf holds up to 32 objects whose hashes share their top `depth` bits. A lookup compares 8-bit
// fingerprints of the hashes, 16 at a time. A checkpoint writes each leaf as one page.

inline constexpr uint32_t kNeverDue = 0xffffffff;

// Compresses an expiry time to 32 bits: units of 256 ms since 2020, rounded down and saturating.
// The lost precision does not matter, because Leaf::min_due is only a lower bound.
uint32_t DueUnits(int64_t at_ms);

class alignas(8) Leaf {
 public:
  // A leaf splits rather than grow beyond this size, unless its hashes collide (see MaySplit).
  static constexpr size_t kSplitCount = 32;

  static Leaf* New(int depth, size_t capacity);
  static void Free(Leaf* leaf);  // does not free the objects
  // Reallocates the leaf for at least `capacity` objects, which must not be less than count(). Old
  // pointers to the leaf become invalid.
  static Leaf* Resize(Leaf* leaf, size_t capacity);
  // Returns the smallest supported leaf capacity that is at least n.
  static size_t CapacityFor(size_t n);

  size_t count() const { return count_; }
  size_t capacity() const { return StepCapacity(step_); }
  int depth() const { return static_cast<int>(depth_); }
  size_t memory_bytes() const;

  Object* at(size_t i) const { return pointers()[i]; }
  void set(size_t i, Object* object) { pointers()[i] = object; }
  // Prefetches the header and the fingerprints, which Find reads first.
  void Prefetch() const {
    __builtin_prefetch(this);
    __builtin_prefetch(reinterpret_cast<const char*>(this) + 48);
  }
  // Returns the address of the object pointer that Find(hash) will most likely read first, or null.
  Object* const* PlaceOf(uint64_t hash) const;
  static constexpr size_t kNotFound = ~size_t{0};
  size_t Find(uint64_t hash, std::string_view key) const;
  size_t IndexOf(const Object* object) const;  // The leaf must contain the object.
  void Add(uint64_t hash, Object* object);     // Requires count() < capacity().
  void RemoveAt(size_t i);                     // The last object fills the gap.

  // Each object has an "unsaved" mark, which means that the checkpoint numbered marked_for() still
  // has to save the object (see ObjectSaver). If a later checkpoint has begun, the marks are stale
  // and all objects count as unsaved. A mark moves with its object, and a newly added object is
  // unmarked. Marks are written under the stripe's exclusive lock, or by the single checkpoint
  // writer under the shared lock.
  static constexpr size_t kMarksMax = 32;
  uint32_t marked_for() const { return marked_for_; }
  bool any_unsaved() const { return unsaved_ != 0; }
  bool unsaved(size_t i) const { return i < kMarksMax && (unsaved_ >> i & 1) != 0; }
  void set_unsaved(size_t i, bool unsaved);  // Only the first kMarksMax objects can be unsaved.
  // Requires count() <= kMarksMax.
  void MarkAllUnsaved(uint32_t checkpoint) {
    marked_for_ = checkpoint;
    unsaved_ = static_cast<uint32_t>((uint64_t{1} << count_) - 1);
  }
  void MarkAllSaved(uint32_t checkpoint) {
    marked_for_ = checkpoint;
    unsaved_ = 0;
  }

  // A lower bound, in DueUnits, on the expiry times of the leaf's keys and hash fields, or
  // kNeverDue. Lowering it requires the exclusive stripe lock. Recomputing it needs only the shared
  // lock, because concurrent threads all compute the same value.
  uint32_t min_due() const { return min_due_.load(std::memory_order_relaxed); }
  void LowerMinDue(uint32_t due) {
    if (due < min_due()) min_due_.store(due, std::memory_order_relaxed);
  }
  uint32_t RecomputeMinDue() const;
  // Returns a leaf with the objects of two halves, and frees these. Its marks are stale.
  static Leaf* Merge(Leaf* a, Leaf* b);

 private:
  // Leaf capacities that fill jemalloc's size classes (48, 64, 96 bytes and so on). Beyond the last
  // one, the capacity doubles.
  static constexpr std::array<uint8_t, 9> kSteps = {3, 5, 8, 12, 16, 19, 23, 26, 32};

  explicit Leaf(int depth, unsigned step)
      : count_(0), depth_(static_cast<uint32_t>(depth) & 0x3f), step_(step & 0x1f) {}
  static size_t StepCapacity(unsigned step) {
    return step < kSteps.size() ? kSteps[step] : kSplitCount << (step - kSteps.size() + 1);
  }
  static unsigned StepFor(size_t n);
  static size_t BytesFor(size_t capacity);

  uint8_t* fingerprints() const {
    return reinterpret_cast<uint8_t*>(const_cast<Leaf*>(this)) + sizeof(Leaf);
  }
  Object** pointers() const {
    return reinterpret_cast<Object**>(fingerprints() + ((capacity() + 7) & ~size_t{7}));
  }

  uint32_t marked_for_ = 0;
  uint32_t unsaved_ = 0;  // One bit for each object.
  mutable std::atomic<uint32_t> min_due_{kNeverDue};
  uint32_t count_ : 21;
  uint32_t depth_ : 6;
  uint32_t step_ : 5;
};

static_assert(sizeof(Leaf) == 16);

// --- the table ---

class SlotTable {
 public:
  // A table uses at most the top 32 bits of a hash.
  static constexpr int kDepthMax = 32;

  SlotTable() = default;
  ~SlotTable();                           // Also frees the objects and their bodies.
  SlotTable(SlotTable&& other) noexcept;  // Leaves `other` empty.
  SlotTable& operator=(SlotTable&&) = delete;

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

  // Creates an empty leaf that covers `hash`. LeafFor(hash) must be null.
  Leaf* AddLeaf(uint64_t hash);
  // Returns true if the leaf for the hash must split before another object fits.
  bool NeedsSplit(uint64_t hash) const;
  // Splits the leaf that covers `hash`. `rehash` returns the hash of an object's key.
  void Split(uint64_t hash, FunctionRef<uint64_t(const Object&)> rehash);
  // Requires !NeedsSplit(hash). Returns the leaf, which may have moved.
  Leaf* Insert(uint64_t hash, Object* object);
  // Removes the i-th object from the leaf that covers `hash`, and passes its ownership to the
  // caller. Returns the leaf, which may have been reallocated.
  Leaf* RemoveAt(uint64_t hash, size_t i);
  // Merges the leaf that covers `hash` with its neighbours as long as they are sparse, and returns
  // the bytes that this has freed. It drops their "unsaved" marks, so no checkpoint may be running.
  int64_t Shrink(uint64_t hash);

  // Visits the leaves in hash order, starting with the one that covers `from`, until `visit`
  // returns false.
  void ForEachLeaf(uint64_t from, FunctionRef<bool(uint64_t first_hash, Leaf& leaf)> visit) const;
  // Installs a leaf that was loaded from a checkpoint, growing the directory as needed. Returns
  // false if its hash range overlaps another leaf's.
  bool Install(uint64_t first_hash, Leaf* leaf);
  // Lets `mover` move the leaf that starts at `first_hash`, and the directory with the first leaf.
  // ForEachLeaf's callback may call this for its own leaf, and must not use that leaf afterwards.
  void Defrag(uint64_t first_hash, Mover& mover);

  size_t directory_bytes() const;

 private:
  static size_t LeafStart(uint64_t hash, int depth, int directory_depth);
  size_t DirectorySize() const { return size_t{1} << depth_; }
  bool MaySplit(const Leaf& leaf) const;
  void Deepen();
  // Halves the directory while it is deeper than all leaves. `hash` is that of the latest merge.
  void Flatten(uint64_t hash);
  void Point(uint64_t hash, int depth, Leaf* leaf);
  Leaf* Resized(uint64_t hash, Leaf* leaf, size_t capacity);

  union {
    Leaf* leaf_ = nullptr;  // the only leaf, while depth_ is 0
    Leaf** directory_;
  };
  uint32_t count_ = 0;
  int32_t depth_ = 0;
};

static_assert(sizeof(SlotTable) == 16);

}  // namespace kiwi::keyspace
