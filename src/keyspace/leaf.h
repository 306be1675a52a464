// A leaf of a slot's table: up to 32 objects whose hashes share their top `depth` bits, found by
// 8-bit fingerprints compared 16 at a time. A checkpoint writes it as a page.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <string_view>

#include "keyspace/object.h"

namespace kiwi::keyspace {

inline constexpr uint32_t kNeverDue = 0xffffffff;

// Compresses an expiry time to 32 bits: units of 256 ms since 2020, rounded down and saturating.
// That suffices, since a leaf's header needs only a lower bound.
uint32_t DueUnits(int64_t at_ms);

class alignas(8) Leaf {
 public:
  // A fuller leaf splits, unless its hashes collide in all bits that the table may use.
  static constexpr size_t kSplitCount = 32;

  static Leaf* New(int depth, size_t capacity);
  static void Free(Leaf* leaf);  // does not free the objects
  // Gives the leaf room for at least `capacity` (>= count). Old pointers to it become invalid.
  static Leaf* Resize(Leaf* leaf, size_t capacity);
  // Returns the smallest capacity that holds n objects.
  static size_t CapacityFor(size_t n);

  size_t count() const { return count_; }
  size_t capacity() const;
  int depth() const { return static_cast<int>(depth_); }
  size_t memory_bytes() const;

  Object* at(size_t i) const { return pointers()[i]; }
  void set(size_t i, Object* object) { pointers()[i] = object; }
  // Prefetches what Find reads first.
  void Prefetch() const {
    __builtin_prefetch(this);
    __builtin_prefetch(reinterpret_cast<const char*>(this) + 48);
  }
  // Returns the address of the object pointer that Find(hash) will most likely read first, or null.
  Object* const* PlaceOf(uint64_t hash) const;
  static constexpr size_t kNotFound = ~size_t{0};
  size_t Find(uint64_t hash, std::string_view key) const;
  size_t IndexOf(const Object* object) const;  // The leaf must contain the object.
  void Add(uint64_t hash, Object* object);     // count() < capacity()
  void RemoveAt(size_t i);                     // The last object fills the gap.

  // The marks say which objects the checkpoint numbered marked_for() has yet to save (ObjectSaver).
  // For any later checkpoint, all objects are unsaved. Marks move with their objects, and a new
  // object has none. They are written under the stripe's exclusive lock, or by the single
  // checkpoint writer under the shared one.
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

  // A lower bound on the expiry times of all keys and fields, or kNeverDue. Lowered under the
  // exclusive lock. Recomputed under the shared lock, which is safe because all threads get the
  // same value.
  uint32_t min_due() const { return min_due_.load(std::memory_order_relaxed); }
  void LowerMinDue(uint32_t due) {
    if (due < min_due()) min_due_.store(due, std::memory_order_relaxed);
  }
  uint32_t RecomputeMinDue() const;

 private:
  explicit Leaf(int depth, unsigned step)
      : count_(0), depth_(static_cast<uint32_t>(depth) & 0x3f), step_(step & 0x1f) {}
  static size_t StepCapacity(unsigned step);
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

}  // namespace kiwi::keyspace
