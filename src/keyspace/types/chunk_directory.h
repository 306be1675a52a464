// Keeps the chunks of a large collection in order. A chunk can be found by the rank of an element
// or, if the chunks are sorted, by searching.
//
// The directory has two levels. Chunk pointers are stored in groups of up to 2 KiB, and a top-level
// array holds each group with its element count. For example, ten million small list elements make
// 40,000 chunks in 400 groups. Changing a chunk modifies only one group.
//
// Copies of a directory share its groups and chunks, which are copied on write. So a checkpoint or
// a long read can freeze the whole collection at the cost of one reference per group, and then read
// it without a lock.
#pragma once

#include <algorithm>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <cstdlib>
#include <cstring>
#include <new>
#include <utility>

#include "keyspace/memory.h"
#include "keyspace/mover.h"

namespace kiwi::keyspace {

// Chunk must provide:
//   refs             a std::atomic<uint32_t> that starts at 1
//   count()          its number of elements, at least 1
//   memory_bytes()
//   Copy()           an unshared copy
//   Free(Chunk*)     static
//   bound()          a Bound (possibly empty), which the directory stores next to the pointer so
//                    that a search reads few chunks
template <typename Chunk>
class ChunkDirectory {
 public:
  // Identifies a chunk. Valid until a chunk is inserted or erased.
  struct Place {
    size_t group = 0;
    size_t slot = 0;
    size_t first = 0;  // rank of the chunk's first element
  };

  ChunkDirectory() = default;
  ChunkDirectory(const ChunkDirectory& other)
      : groups_(other.groups_), size_(other.size_), bytes_(other.bytes_) {
    for (const Entry& entry : groups_) entry.group->refs.fetch_add(1, std::memory_order_relaxed);
  }
  ChunkDirectory(ChunkDirectory&& other) noexcept { Swap(other); }
  ChunkDirectory& operator=(ChunkDirectory other) noexcept {
    Swap(other);
    return *this;
  }
  ~ChunkDirectory() {
    for (const Entry& entry : groups_) Unref(entry.group);
  }

  size_t size() const { return size_; }  // number of elements, not of chunks
  size_t chunk_count() const;            // linear in the number of groups
  // Returns the memory of the directory and all its chunks.
  size_t memory_bytes() const {
    return bytes_ + groups_.capacity() * (sizeof(Entry) + sizeof(Group));
  }

  // --- places; Last and Find require size() > 0 ---
  Place Last() const;
  Place Find(size_t rank) const;
  // Returns the place of the first chunk for which before(bound, chunk) is false, or the end. As
  // with std::partition_point, all chunks for which it is true must come first.
  template <typename Before>
  Place FirstNot(Before before) const;
  bool AtEnd(const Place& place) const { return place.group == groups_.size(); }
  // Returns the place of the next chunk. After the last chunk, AtEnd is true for the result.
  Place Next(Place place) const;
  // Moves to the previous chunk. Returns false at the first.
  bool Retreat(Place* place) const;
  const Chunk& At(const Place& place) const { return *SlotAt(place).chunk; }

  // --- changes ---

  // Returns a chunk that may be modified, copying it first if it is shared. The caller must then
  // store the modified or replaced chunk with Put.
  Chunk* Take(const Place& place);
  void Put(const Place& place, Chunk* chunk);
  // Inserts the chunk before `place`, which may be the end. Returns the new chunk's place.
  Place Insert(const Place& place, Chunk* chunk);
  Place PushBack(Chunk* chunk) { return Insert({groups_.size(), 0, size_}, chunk); }
  // Erases the chunk. Returns the place of the next one.
  Place Erase(const Place& place);
  // Cuts off all chunks from `place` on and returns them.
  ChunkDirectory Cut(const Place& place);
  void Append(ChunkDirectory tail);
  // Presents each unshared group to `mover` as one part.
  void Defrag(Mover& mover);

 private:
  struct Slot {
    Chunk* chunk;
    uint32_t count;
    uint32_t bytes;
    [[no_unique_address]] typename Chunk::Bound bound;
  };
  // Header of a group. Its `size` slots follow in the same allocation.
  struct Group {
    static constexpr size_t kMax = (2048 - 16) / sizeof(Slot);  // 127 if Chunk::Bound is empty
    std::atomic<uint32_t> refs{1};
    uint32_t size = 0;
    uint64_t bytes = 0;  // total memory of the group's chunks

    Slot* slots() { return reinterpret_cast<Slot*>(this + 1); }
  };
  struct Entry {
    Group* group;
    size_t count;  // number of elements
  };
  // A minimal vector of Entry that takes 16 bytes, compared with 24 for std::vector. The saving
  // matters because every large list has such a vector, and most lists have only one group.
  class Entries {
   public:
    Entries() = default;
    Entries(const Entries& other) { Insert(0, other.begin(), other.size()); }
    Entries& operator=(const Entries&) = delete;
    ~Entries() { std::free(entries_); }

    size_t size() const { return size_; }
    size_t capacity() const { return capacity_; }
    bool empty() const { return size_ == 0; }
    Entry* begin() const { return entries_; }
    Entry* end() const { return entries_ + size_; }
    Entry& back() const { return entries_[size_ - 1]; }
    Entry& operator[](size_t i) const { return entries_[i]; }

    void Insert(size_t at, const Entry* from, size_t count) {
      if (size_ + count > capacity_) Grow(size_ + count);
      std::copy_backward(begin() + at, end(), end() + count);
      std::copy(from, from + count, begin() + at);
      size_ += static_cast<uint32_t>(count);
    }
    void Erase(size_t at) {
      std::copy(begin() + at + 1, end(), begin() + at);
      --size_;
    }
    void Truncate(size_t size) { size_ = static_cast<uint32_t>(size); }
    void Defrag(Mover& mover) { mover.Block(entries_, capacity_ * sizeof(Entry)); }
    void Swap(Entries& other) {
      std::swap(entries_, other.entries_);
      std::swap(size_, other.size_);
      std::swap(capacity_, other.capacity_);
    }

   private:
    void Grow(size_t size) {
      const size_t bytes = AllocationSize(std::max<size_t>(size, size_ * 5 / 4) * sizeof(Entry));
      auto* const grown = static_cast<Entry*>(Allocate(bytes));
      std::copy(begin(), end(), grown);
      std::free(std::exchange(entries_, grown));
      capacity_ = static_cast<uint32_t>(bytes / sizeof(Entry));
    }

    Entry* entries_ = nullptr;
    uint32_t size_ = 0;
    uint32_t capacity_ = 0;
  };
  static_assert(sizeof(Group) + Group::kMax * sizeof(Slot) <= 2048);

  static size_t GroupBytes(size_t slots) {
    return AllocationSize(sizeof(Group) + slots * sizeof(Slot));
  }
  static void Unref(Chunk* chunk) {
    if (chunk->refs.fetch_sub(1, std::memory_order_acq_rel) == 1) Chunk::Free(chunk);
  }
  static void Unref(Group* group);
  Slot& SlotAt(const Place& place) const { return groups_[place.group].group->slots()[place.slot]; }
  // Returns a group that may be modified, copying it first if it is shared.
  Group& Own(size_t index);
  // Resizes an unshared group. New slots are undefined.
  Group& Resize(size_t index, size_t slots);
  void AddGroup(size_t index);
  // Moves slot number `slot` and all later slots of group `index` to the front of the next group.
  void MoveToNext(size_t index, size_t slot);
  // Merges a group with the next one if both are small. Returns true if it did.
  bool Join(size_t index);
  void Swap(ChunkDirectory& other) noexcept {
    groups_.Swap(other.groups_);
    std::swap(size_, other.size_);
    std::swap(bytes_, other.bytes_);
  }

  Entries groups_;  // No group is empty.
  size_t size_ = 0;
  size_t bytes_ = 0;  // memory of the chunks and their slots
};

template <typename Chunk>
size_t ChunkDirectory<Chunk>::chunk_count() const {
  size_t count = 0;
  for (const Entry& entry : groups_) count += entry.group->size;
  return count;
}

// --- places ---

template <typename Chunk>
auto ChunkDirectory<Chunk>::Last() const -> Place {
  const size_t group = groups_.size() - 1;
  const size_t slot = groups_[group].group->size - 1;
  return {group, slot, size_ - groups_[group].group->slots()[slot].count};
}

template <typename Chunk>
auto ChunkDirectory<Chunk>::Find(size_t rank) const -> Place {
  Place place;
  if (rank < size_ / 2) {
    while (rank - place.first >= groups_[place.group].count)
      place.first += groups_[place.group++].count;
  } else {  // Search backwards from the last group.
    place = {groups_.size() - 1, 0, size_ - groups_.back().count};
    while (rank < place.first) place.first -= groups_[--place.group].count;
  }
  Group& group = *groups_[place.group].group;
  const Slot* const slots = group.slots();
  if (rank - place.first < groups_[place.group].count / 2) {
    while (rank - place.first >= slots[place.slot].count) place.first += slots[place.slot++].count;
  } else {
    place.slot = group.size - 1;
    place.first += groups_[place.group].count - slots[place.slot].count;
    while (rank < place.first) place.first -= slots[--place.slot].count;
  }
  return place;
}

template <typename Chunk>
template <typename Before>
auto ChunkDirectory<Chunk>::FirstNot(Before before) const -> Place {
  Place place;
  const auto lies_before = [&](const Slot& slot) {
    return before(slot.bound, std::as_const(*slot.chunk));
  };
  const auto match = std::partition_point(groups_.begin(), groups_.end(), [&](const Entry& entry) {
    return lies_before(entry.group->slots()[entry.group->size - 1]);
  });
  for (auto entry = groups_.begin(); entry != match; ++entry) place.first += entry->count;
  place.group = static_cast<size_t>(match - groups_.begin());
  if (AtEnd(place)) return place;
  const Slot* const slots = match->group->slots();
  const Slot* const found = std::partition_point(slots, slots + match->group->size, lies_before);
  for (; slots + place.slot != found; ++place.slot) place.first += slots[place.slot].count;
  return place;
}

template <typename Chunk>
auto ChunkDirectory<Chunk>::Next(Place place) const -> Place {
  place.first += SlotAt(place).count;
  if (++place.slot == groups_[place.group].group->size) place = {place.group + 1, 0, place.first};
  return place;
}

template <typename Chunk>
bool ChunkDirectory<Chunk>::Retreat(Place* place) const {
  if (place->slot == 0) {
    if (place->group == 0) return false;
    place->slot = groups_[--place->group].group->size;
  }
  --place->slot;
  place->first -= SlotAt(*place).count;
  return true;
}

// --- groups ---

template <typename Chunk>
void ChunkDirectory<Chunk>::Unref(Group* group) {
  if (group->refs.fetch_sub(1, std::memory_order_acq_rel) != 1) return;
  for (size_t i = 0; i < group->size; ++i) Unref(group->slots()[i].chunk);
  std::free(group);
}

template <typename Chunk>
auto ChunkDirectory<Chunk>::Own(size_t index) -> Group& {
  Group*& group = groups_[index].group;
  // If this directory holds the only reference, no other thread can add one, so the group can be
  // changed in place.
  if (group->refs.load(std::memory_order_acquire) == 1) return *group;
  Group* const own = new (Allocate(GroupBytes(group->size))) Group;
  own->size = group->size;
  own->bytes = group->bytes;
  std::memcpy(own->slots(), group->slots(), group->size * sizeof(Slot));
  for (size_t i = 0; i < own->size; ++i) {
    own->slots()[i].chunk->refs.fetch_add(1, std::memory_order_relaxed);
  }
  Unref(std::exchange(group, own));
  return *own;
}

template <typename Chunk>
auto ChunkDirectory<Chunk>::Resize(size_t index, size_t slots) -> Group& {
  Group*& group = groups_[index].group;
  const size_t bytes = GroupBytes(slots);
  if (bytes != GroupBytes(group->size)) {
    Group* const moved = new (Allocate(bytes)) Group;
    moved->bytes = group->bytes;
    std::memcpy(moved->slots(), group->slots(),
                std::min<size_t>(group->size, slots) * sizeof(Slot));
    std::free(std::exchange(group, moved));
  }
  group->size = static_cast<uint32_t>(slots);
  return *group;
}

template <typename Chunk>
void ChunkDirectory<Chunk>::AddGroup(size_t index) {
  const Entry added = {new (Allocate(GroupBytes(0))) Group, 0};
  groups_.Insert(index, &added, 1);
}

template <typename Chunk>
void ChunkDirectory<Chunk>::MoveToNext(size_t index, size_t slot) {
  const size_t moved = Own(index).size - slot;
  const size_t there = Own(index + 1).size;
  Slot* const to = Resize(index + 1, there + moved).slots();
  Group& from = *groups_[index].group;
  std::memmove(to + moved, to, there * sizeof(Slot));
  std::memcpy(to, from.slots() + slot, moved * sizeof(Slot));
  size_t count = 0;
  size_t bytes = 0;
  for (size_t i = 0; i < moved; ++i) {
    count += to[i].count;
    bytes += to[i].bytes;
  }
  groups_[index].count -= count;
  groups_[index + 1].count += count;
  from.bytes -= bytes;
  groups_[index + 1].group->bytes += bytes;
  Resize(index, slot);
}

template <typename Chunk>
bool ChunkDirectory<Chunk>::Join(size_t index) {
  if (index + 1 >= groups_.size()) return false;
  if (groups_[index].group->size + groups_[index + 1].group->size > Group::kMax / 2) return false;
  MoveToNext(index, 0);
  std::free(groups_[index].group);
  groups_.Erase(index);
  return true;
}

// --- changes ---

template <typename Chunk>
Chunk* ChunkDirectory<Chunk>::Take(const Place& place) {
  Own(place.group);
  Chunk* const chunk = SlotAt(place).chunk;
  if (chunk->refs.load(std::memory_order_acquire) == 1) return chunk;
  Chunk* const own = chunk->Copy();
  Unref(chunk);
  return own;
}

template <typename Chunk>
void ChunkDirectory<Chunk>::Put(const Place& place, Chunk* chunk) {
  Slot& slot = SlotAt(place);
  const Slot now = {chunk, static_cast<uint32_t>(chunk->count()),
                    static_cast<uint32_t>(FootprintOf(chunk->memory_bytes())), chunk->bound()};
  groups_[place.group].count += size_t{now.count} - slot.count;
  groups_[place.group].group->bytes += uint64_t{now.bytes} - slot.bytes;
  size_ += size_t{now.count} - slot.count;
  bytes_ += size_t{now.bytes} - slot.bytes;
  slot = now;
}

template <typename Chunk>
auto ChunkDirectory<Chunk>::Insert(const Place& at, Chunk* chunk) -> Place {
  Place place = at;
  if (place.slot == 0 && place.group > 0) {  // Prefer the end of the previous group.
    --place.group;
    place.slot = groups_[place.group].group->size;
  }
  if (groups_.empty()) {
    AddGroup(0);
  } else if (groups_[place.group].group->size == Group::kMax) {
    // The group is full. For an insertion at the start or end of the directory, start a new group,
    // so that repeated pushes leave full groups behind. Otherwise split the group in half.
    const bool at_end = place.slot == Group::kMax && place.group + 1 == groups_.size();
    const bool at_begin = place.slot == 0;
    const size_t keep = at_end ? Group::kMax : at_begin ? 0 : Group::kMax / 2;
    AddGroup(place.group + 1);
    MoveToNext(place.group, keep);
    if (at_end || place.slot > keep) place = {place.group + 1, place.slot - keep, place.first};
  }
  const size_t size = Own(place.group).size;
  Slot* const slots = Resize(place.group, size + 1).slots();
  std::memmove(slots + place.slot + 1, slots + place.slot, (size - place.slot) * sizeof(Slot));
  slots[place.slot] = {};
  bytes_ += sizeof(Slot);
  Put(place, chunk);
  return place;
}

template <typename Chunk>
auto ChunkDirectory<Chunk>::Erase(const Place& at) -> Place {
  Place place = at;
  Group& group = Own(place.group);
  const Slot gone = group.slots()[place.slot];
  std::memmove(group.slots() + place.slot, group.slots() + place.slot + 1,
               (group.size - place.slot - 1) * sizeof(Slot));
  group.bytes -= gone.bytes;
  groups_[place.group].count -= gone.count;
  size_ -= gone.count;
  bytes_ -= gone.bytes + sizeof(Slot);
  Unref(gone.chunk);
  if (Resize(place.group, group.size - 1).size == 0) {
    std::free(groups_[place.group].group);
    groups_.Erase(place.group);
    return place;
  }
  const size_t before = place.group == 0 ? 0 : groups_[place.group - 1].group->size;
  if (place.group > 0 && Join(place.group - 1)) {
    --place.group;
    place.slot += before;
  } else {
    Join(place.group);
  }
  if (place.slot == groups_[place.group].group->size) place = {place.group + 1, 0, place.first};
  return place;
}

template <typename Chunk>
ChunkDirectory<Chunk> ChunkDirectory<Chunk>::Cut(const Place& place) {
  ChunkDirectory cut;
  if (AtEnd(place)) return cut;
  size_t group = place.group;
  if (place.slot > 0) {
    AddGroup(group + 1);
    MoveToNext(group++, place.slot);
  }
  cut.groups_.Insert(0, groups_.begin() + group, groups_.size() - group);
  groups_.Truncate(group);
  cut.size_ = size_ - place.first;
  for (const Entry& entry : cut.groups_) {
    cut.bytes_ += entry.group->bytes + entry.group->size * sizeof(Slot);
  }
  size_ -= cut.size_;
  bytes_ -= cut.bytes_;
  return cut;
}

template <typename Chunk>
void ChunkDirectory<Chunk>::Append(ChunkDirectory tail) {
  const size_t seam = groups_.size();
  groups_.Insert(seam, tail.groups_.begin(), tail.groups_.size());
  tail.groups_.Truncate(0);
  size_ += tail.size_;
  bytes_ += tail.bytes_;
  if (seam > 0) Join(seam - 1);
}

template <typename Chunk>
void ChunkDirectory<Chunk>::Defrag(Mover& mover) {
  mover.Parts(groups_.size(), [&](size_t index) {
    if (index == 0) groups_.Defrag(mover);
    Group*& group = groups_[index].group;
    if (group->refs.load(std::memory_order_acquire) != 1) return;
    mover.Block(group, GroupBytes(group->size));
    for (size_t i = 0; i < group->size; ++i) {
      Chunk*& chunk = group->slots()[i].chunk;
      if (chunk->refs.load(std::memory_order_acquire) == 1)
        mover.Block(chunk, chunk->memory_bytes());
    }
  });
}

}  // namespace kiwi::keyspace
