// A sorted container that stores its elements in copy-on-write chunks. Copying the container takes
// time linear in the number of chunks, and a change copies at most one chunk.
#pragma once

#include <algorithm>
#include <bit>
#include <cstddef>
#include <iterator>
#include <optional>
#include <span>
#include <string_view>
#include <type_traits>
#include <utility>
#include <vector>

#include "keyspace/memory.h"
#include "keyspace/mover.h"
#include "keyspace/types/cow.h"

namespace kiwi::keyspace {

// KeyOf()(element) returns an element's key. Keys are ordered, unique and immutable.
template <typename T, typename KeyOf>
class SortedChunks {
 public:
  using Key = std::decay_t<decltype(KeyOf()(std::declval<const T&>()))>;

  size_t size() const { return size_; }
  bool empty() const { return size_ == 0; }
  const T& front() const { return chunks_.front()->front(); }  // requires !empty()
  const T& back() const { return chunks_.back()->back(); }

  // These return null if there is no such element. The result is valid until the next change.
  const T* Find(const Key& key) const {
    const T* const found = AtOrAfter(key);
    return found != nullptr && KeyOf()(*found) == key ? found : nullptr;
  }
  const T* AtOrAfter(const Key& key) const {
    const Place place = PlaceOf(key);
    return place.chunk == chunks_.size() ? nullptr : &(*chunks_[place.chunk])[place.at];
  }
  const T* AtOrBefore(const Key& key) const {
    const Place place = PlaceAfter(key);
    if (place.chunk == 0 && place.at == 0) return nullptr;
    return place.at > 0 ? &(*chunks_[place.chunk])[place.at - 1]
                        : &chunks_[place.chunk - 1]->back();
  }
  // Returns an element that may be modified, or null if there is none. The caller must not change
  // its key.
  T* Change(const Key& key) {
    const Place place = PlaceOf(key);
    if (place.chunk == chunks_.size()) return nullptr;
    if (KeyOf()((*chunks_[place.chunk])[place.at]) != key) return nullptr;
    T& element = chunks_[place.chunk].Own()[place.at];
    UpdateIndex(place.chunk);
    return &element;
  }

  // These visit the elements forwards or backwards from `key`, until `visit` returns false.
  template <typename Visit>
  void VisitFrom(const Key& key, Visit visit) const {
    Place place = PlaceOf(key);
    for (; place.chunk < chunks_.size(); ++place.chunk, place.at = 0) {
      const std::vector<T>& items = *chunks_[place.chunk];
      for (; place.at < items.size(); ++place.at) {
        if (!visit(items[place.at])) return;
      }
    }
  }
  template <typename Visit>
  void VisitBackFrom(const Key& key, Visit visit) const {
    Place place = PlaceAfter(key);
    for (;;) {
      while (place.at > 0) {
        if (!visit((*chunks_[place.chunk])[--place.at])) return;
      }
      if (place.chunk == 0) return;
      place.at = chunks_[--place.chunk]->size();
    }
  }
  template <typename Visit>
  void ForEach(Visit visit) const {
    for (const auto& chunk : chunks_) {
      for (const T& item : *chunk) visit(item);
    }
  }
  template <typename Visit>
  void ChangeEach(Visit visit) {
    for (size_t i = 0; i < chunks_.size(); ++i) {
      for (T& item : chunks_[i].Own()) visit(item);
      UpdateIndex(i);
    }
  }

  // The container must not have an element with the same key.
  T& Insert(T item) {
    Place place = PlaceOf(KeyOf()(item));
    // A new largest key. Appending in order fills chunks completely.
    if (place.chunk == chunks_.size()) {
      if (chunks_.empty() || chunks_.back()->size() == kMax) chunks_.emplace_back();
      place = {chunks_.size() - 1, chunks_.back()->size()};
    } else if (chunks_[place.chunk]->size() == kMax) {
      place = Split(place);
    }
    std::vector<T>& items = chunks_[place.chunk].Own();
    if (items.size() == items.capacity()) items.reserve(std::min(kMax, items.size() * 2 + 1));
    ++size_;
    T& inserted = *items.insert(items.begin() + Signed(place.at), std::move(item));
    UpdateIndex(place.chunk);
    return inserted;
  }
  // Removes and returns the element, or returns nullopt.
  std::optional<T> Take(const Key& key) {
    const Place place = PlaceOf(key);
    if (place.chunk == chunks_.size()) return {};
    if (KeyOf()((*chunks_[place.chunk])[place.at]) != key) return {};
    std::vector<T>& items = chunks_[place.chunk].Own();
    std::optional<T> taken = std::move(items[place.at]);
    items.erase(items.begin() + Signed(place.at));
    --size_;
    Merge(place.chunk);
    Shrink();
    return taken;
  }
  bool Erase(const Key& key) { return Take(key).has_value(); }  // false if not found
  // Removes the elements for which `erase` returns true, in time linear in the container's size.
  template <typename Predicate>
  void EraseIf(Predicate erase) {
    SortedChunks kept;
    for (Cow<std::vector<T>>& slot : chunks_) {
      const Cow<std::vector<T>> chunk = std::move(slot);  // Frees each chunk once it is read.
      for (const T& item : *chunk) {
        if (!erase(item)) kept.Insert(item);
      }
    }
    *this = std::move(kept);
  }
  // Removes the first n elements and returns them.
  SortedChunks TakeFirst(size_t n) {
    SortedChunks taken;
    taken.size_ = n;
    size_ -= n;
    size_t whole = 0;
    while (n > 0 && n >= chunks_[whole]->size()) n -= chunks_[whole++]->size();
    const auto end = chunks_.begin() + Signed(whole);
    taken.chunks_.assign(std::make_move_iterator(chunks_.begin()), std::make_move_iterator(end));
    chunks_.erase(chunks_.begin(), end);
    if constexpr (kHasIndex) {
      const auto index_end = index_.begin() + Signed(whole);
      taken.index_.assign(index_.begin(), index_end);
      index_.erase(index_.begin(), index_end);
    }
    if (n > 0) {
      std::vector<T>& items = chunks_.front().Own();
      const auto part = items.begin() + Signed(n);
      taken.chunks_.emplace_back(
          std::vector<T>(std::make_move_iterator(items.begin()), std::make_move_iterator(part)));
      items.erase(items.begin(), part);
      UpdateIndex(0);
      taken.UpdateIndex(taken.chunks_.size() - 1);
    }
    Shrink();
    return taken;
  }

  // Presents each unshared chunk to `mover` as one part. defrag(T&) moves an element's own blocks.
  template <typename DefragElement>
  void Defrag(Mover& mover, DefragElement defrag) {
    mover.Parts(chunks_.size(), [&](size_t i) {
      if (i == 0) {
        mover.Buffer(chunks_);
        mover.Buffer(index_);
      }
      std::vector<T>* const items = chunks_[i].Defrag(mover);
      if (items == nullptr) return;
      mover.Buffer(*items);
      for (T& item : *items) defrag(item);
      UpdateIndex(i);
    });
  }
  void Defrag(Mover& mover) {
    Defrag(mover, [](const T&) {});
  }
  // Visits the elements of the chunks that no copy shares. `visit` must not change their keys.
  template <typename Visit>
  void ForEachUnshared(Visit visit) {
    for (Cow<std::vector<T>>& chunk : chunks_) {
      if (chunk.Unshared() == nullptr) continue;
      for (T& item : *chunk.Unshared()) visit(item);
    }
  }

  // Estimates the memory of the chunks as if they had been filled in order. It excludes any memory
  // that the elements point to.
  size_t memory_bytes() const {
    if (size_ == 0) return 0;
    const size_t capacity =
        chunks_.size() > 1 ? chunks_.size() * kMax : std::bit_ceil(size_ + 1) - 1;
    return chunks_.size() * kChunkBytes + capacity * sizeof(T);
  }

 private:
  struct Place {
    size_t chunk;
    size_t at;
  };
  // A chunk's entry in index_, which lets a search skip the chunk without reading it.
  struct Indexed {
    Key last;
    const T* items;
    size_t size;
  };

  static constexpr size_t kMax = 63;
  // There is no index_ for string_view keys, because they point into elements that may move.
  static constexpr bool kHasIndex = !std::is_same_v<Key, std::string_view>;
  static constexpr size_t kChunkBytes = AllocationSize(Cow<std::vector<T>>::kNodeBytes) +
                                        sizeof(Cow<std::vector<T>>) +
                                        (kHasIndex ? sizeof(Indexed) : 0);

  static std::ptrdiff_t Signed(size_t n) { return static_cast<std::ptrdiff_t>(n); }

  // Finds the first chunk that has an element for which `before` is false.
  template <typename Before>
  size_t FindChunk(Before before) const {
    if constexpr (kHasIndex) {
      const auto found = std::partition_point(
          index_.begin(), index_.end(), [&](const Indexed& chunk) { return before(chunk.last); });
      return static_cast<size_t>(found - index_.begin());
    } else {
      const auto found =
          std::partition_point(chunks_.begin(), chunks_.end(),
                               [&](const auto& chunk) { return before(KeyOf()(chunk->back())); });
      return static_cast<size_t>(found - chunks_.begin());
    }
  }
  std::span<const T> ItemsOf(size_t chunk) const {
    if constexpr (kHasIndex) {
      return {index_[chunk].items, index_[chunk].size};
    } else {
      return *chunks_[chunk];
    }
  }
  // Finds the first element for which `before` is false. Uses prefetching, because each step of a
  // plain binary search would be a cache miss.
  template <typename Before>
  Place Partition(Before before) const {
    const size_t chunk = FindChunk(before);
    if (chunk == chunks_.size()) return {chunk, 0};
    __builtin_prefetch(&*chunks_[chunk]);  // Cow::Own will read the reference count.
    const std::span<const T> items = ItemsOf(chunk);
    std::span<const T> part = items;
    constexpr size_t kParts = 8;
    if (const size_t size = items.size() / kParts; size > 1) {
      for (size_t i = 1; i < kParts; ++i) __builtin_prefetch(&items[i * size]);
      size_t i = 1;
      while (i < kParts && before(KeyOf()(items[i * size]))) ++i;
      part = i < kParts ? items.subspan((i - 1) * size, size) : items.subspan((i - 1) * size);
      for (const T& item : part) __builtin_prefetch(&item);
    }
    const auto found = std::partition_point(part.begin(), part.end(),
                                            [&](const T& item) { return before(KeyOf()(item)); });
    return {chunk, static_cast<size_t>(part.data() - items.data() + (found - part.begin()))};
  }
  Place PlaceOf(const Key& key) const {
    return Partition([&](const Key& other) { return other < key; });
  }
  Place PlaceAfter(const Key& key) const {
    return Partition([&](const Key& other) { return !(key < other); });
  }

  // Splits the full chunk at `place` in half. Returns the same position, adjusted for the split.
  Place Split(Place place) {
    std::vector<T>& lower = chunks_[place.chunk].Own();
    const size_t keep = kMax / 2;
    std::vector<T> upper(std::make_move_iterator(lower.begin() + Signed(keep)),
                         std::make_move_iterator(lower.end()));
    lower.erase(lower.begin() + Signed(keep), lower.end());
    chunks_.emplace(chunks_.begin() + Signed(place.chunk) + 1, std::move(upper));
    if constexpr (kHasIndex) index_.insert(index_.begin() + Signed(place.chunk), Indexed());
    UpdateIndex(place.chunk);
    UpdateIndex(place.chunk + 1);
    if (place.at <= keep) return place;
    return {place.chunk + 1, place.at - keep};
  }
  // Removes an empty chunk, or merges a small one with the next.
  void Merge(size_t chunk) {
    if (!chunks_[chunk]->empty()) {
      UpdateIndex(chunk);
      if (chunk + 1 == chunks_.size()) return;
      if (ItemsOf(chunk).size() + ItemsOf(chunk + 1).size() > kMax / 2) return;
      std::vector<T>& items = chunks_[chunk].Own();
      const std::vector<T>& upper = *chunks_[chunk + 1];
      items.insert(items.end(), upper.begin(), upper.end());
      UpdateIndex(chunk++);
    }
    chunks_.erase(chunks_.begin() + Signed(chunk));
    if constexpr (kHasIndex) index_.erase(index_.begin() + Signed(chunk));
  }

  // Gives back the capacity of a container that was once much larger, because memory_bytes() does
  // not count it. A small capacity stays, because pending lists fill and empty all the time.
  void Shrink() {
    constexpr size_t kKeptBytesMax = 128;
    if (chunks_.capacity() > 1 && chunks_.size() * 4 <= chunks_.capacity()) {
      chunks_.shrink_to_fit();
      index_.shrink_to_fit();
    }
    if (chunks_.size() == 1 && size_ * 4 <= chunks_.front()->capacity() &&
        chunks_.front()->capacity() * sizeof(T) > kKeptBytesMax) {
      chunks_.front().Own().shrink_to_fit();
      UpdateIndex(0);
    }
  }

  // Call after each change to a chunk, since its elements may have moved.
  void UpdateIndex(size_t chunk) {
    if constexpr (kHasIndex) {
      if (index_.size() < chunks_.size()) index_.resize(chunks_.size());
      const std::vector<T>& items = *chunks_[chunk];
      index_[chunk] = {.last = KeyOf()(items.back()), .items = items.data(), .size = items.size()};
    }
  }

  size_t size_ = 0;
  std::vector<Cow<std::vector<T>>> chunks_;  // No chunk is empty.
  std::vector<Indexed> index_;               // one per chunk, if kHasIndex
};

}  // namespace kiwi::keyspace
