// A hash index that maps a field's hash code to the field's position in a dense array. It uses open
// addressing in segments of up to 8 KiB. A full segment splits by the next bit of the hash, and
// only the directory of segment pointers ever doubles, so growth never rehashes the whole table.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string_view>
#include <vector>

#include "base/function_ref.h"

namespace kiwi::keyspace {

class Mover;

// Returns the hash under which a field or a member is indexed.
uint32_t HashOfElement(std::string_view element, uint64_t seed);

// The hash of a long element, stored after it in its node. Removing another element moves the last
// one, which the index must then find; hashing it anew would make a cheap call arbitrarily slow.
// `after` is the place in the node that Bytes(element) reserves.
class StoredHash {
 public:
  static constexpr size_t Bytes(std::string_view element) {
    return element.size() > kHashedBytesMax ? sizeof(uint32_t) : 0;
  }
  static void Write(std::string_view element, uint64_t seed, char* after);
  // Returns HashOfElement(element, seed).
  static uint32_t Read(std::string_view element, uint64_t seed, const char* after);

 private:
  static constexpr size_t kHashedBytesMax = 1024;
};

// One step of a scan over the elements of a collection.
struct ScanPage {
  std::vector<uint32_t> positions;
  // The cursor of the next page, or 0 after the last. It has at most 14 digits, which Lua prints.
  uint64_t next = 0;
};

// Returns true if a scan's first call asks for all `size` elements. As in Redis, it then gets them.
inline bool IsWholeScan(uint64_t cursor, size_t count, size_t size) {
  return cursor == 0 && count >= size;
}

class FieldIndex {
 public:
  static constexpr uint32_t kNone = 0xffffffff;

  FieldIndex();
  ~FieldIndex();
  FieldIndex(const FieldIndex&) = delete;
  FieldIndex& operator=(const FieldIndex&) = delete;

  // Calls `matches` for the positions that are indexed under `hash`. Returns the first one for
  // which it is true, or kNone.
  uint32_t Find(uint32_t hash, FunctionRef<bool(uint32_t position)> matches) const;
  // Returns the next `count` elements from `cursor` (0 at the start), but at most about 4096.
  //
  // The order is that of the hashes, and equal hashes share a page. So a scan returns each element
  // that exists throughout exactly once, even if the collection is stored anew. A page does not
  // depend on the layout of the index, which differs between nodes. A cursor that was made under
  // another `seed`, as on another shard, restarts the scan.
  ScanPage Scan(uint64_t cursor, size_t count, uint64_t seed) const;
  // Prefetches the cache line that Find(hash) reads first.
  void Prefetch(uint32_t hash) const;
  // Implements Body::Prefetch. place_of(position) returns a reference to the element's pointer.
  template <typename PlaceOf>
  void PrefetchStep(uint64_t element_hash, int step, const PlaceOf& place_of) const {
    const auto hash = static_cast<uint32_t>(element_hash >> 32);
    if (step == 0) return Prefetch(hash);
    const uint32_t position = Find(hash, [](uint32_t) { return true; });
    if (position == kNone) return;
    const auto& place = place_of(position);
    step == 1 ? __builtin_prefetch(&place) : __builtin_prefetch(place);
  }
  void Insert(uint32_t hash, uint32_t position);
  void Erase(uint32_t hash, uint32_t position);
  // Records that the field with this hash has moved from position `from` to position `to`.
  void Move(uint32_t hash, uint32_t from, uint32_t to);
  void Defrag(Mover& mover);

  size_t memory_bytes() const { return segment_bytes_ + directory_.capacity() * sizeof(Segment*); }

 private:
  struct Place {
    uint32_t position_plus_1;  // 0: empty
    uint32_t hash;
  };
  // A segment's header. Its array of Place follows in the same allocation, which fills an allocator
  // size class.
  struct Segment {
    uint32_t capacity;
    uint32_t count;
    int depth;

    Place* places() { return reinterpret_cast<Place*>(this + 1); }
    size_t bytes() const;
    // Returns the index at which probing for `hash` starts. All hashes in a segment share their
    // first `depth` bits, so the index is computed from the remaining bits.
    uint32_t HomeOf(uint32_t hash) const {
      return static_cast<uint32_t>(uint64_t{hash << depth} * capacity >> 32);
    }
    uint32_t Next(uint32_t i) const { return i + 1 == capacity ? 0 : i + 1; }
    // Returns the probe distance from `from` to `to`.
    uint32_t Steps(uint32_t from, uint32_t to) const {
      return to >= from ? to - from : to + capacity - from;
    }
  };

  Segment* NewSegment(size_t bytes_min, int depth);
  void FreeSegment(Segment* segment);
  Segment*& SegmentFor(uint32_t hash);
  Segment* SegmentFor(uint32_t hash) const;
  Place* PlaceOf(uint32_t hash, uint32_t position);
  // Appends the segment's lowest hashes from `from` on, in any order. Stops once *out has at least
  // `count` places, or the segment has no more.
  static void Collect(Segment* segment, uint32_t from, size_t count, std::vector<Place>* out);
  static void Put(Segment* segment, Place place);
  void GrowFor(uint32_t hash);
  // Resize, Split and Replace free the segment that holds `hash`, and point the directory to its
  // replacements.
  void Resize(uint32_t hash, size_t bytes);
  void Split(uint32_t hash);
  void Replace(uint32_t hash, Segment* lower, Segment* upper);

  int depth_ = 0;
  size_t count_ = 0;
  size_t segment_bytes_ = 0;
  std::vector<Segment*> directory_;  // has 1 << depth_ entries
};

}  // namespace kiwi::keyspace
