// The large form of a list: packed blocks of up to 4 KiB in a ChunkDirectory. A longer element has
// its own block.
#pragma once

#include <atomic>
#include <cstdint>
#include <memory>
#include <string_view>

#include "base/function_ref.h"
#include "keyspace/body.h"
#include "keyspace/types/chunk_directory.h"
#include "keyspace/types/packed_list.h"

namespace kiwi::keyspace {

// One allocation: this header and the block.
class ListChunk {
 public:
  struct Bound {};  // Lists are not searched by key.
  std::atomic<uint32_t> refs{1};

  static ListChunk* New(std::string_view block);
  static void Free(ListChunk* chunk) { std::free(chunk); }
  ListChunk* Copy() const { return New(list().block()); }
  // Returns the changed chunk, which may have moved.
  static ListChunk* Apply(ListChunk* chunk, const PackedList::Change& change);

  PackedList list() const { return PackedList({reinterpret_cast<const char*>(this + 1), size_}); }
  size_t count() const { return list().size(); }
  Bound bound() const { return {}; }
  size_t memory_bytes() const { return AllocationSize(sizeof(ListChunk) + size_); }

 private:
  explicit ListChunk(size_t size) : size_(static_cast<uint32_t>(size)) {}
  static ListChunk* Resize(ListChunk* chunk, size_t size);
  char* bytes() { return reinterpret_cast<char*>(this + 1); }

  uint32_t size_;  // of the block
};

using ListChunks = ChunkDirectory<ListChunk>;

class LargeList final : public Body {
 public:
  explicit LargeList(int home) : Body(home) {}
  LargeList(int home, ListChunks chunks) : Body(home), chunks_(std::move(chunks)) {}

  size_t size() const override { return chunks_.size(); }
  const ListChunks& chunks() const { return chunks_; }

  // Elements are given as they are packed (packed_element.h).
  void Insert(size_t rank, std::string_view element);
  void Replace(size_t rank, std::string_view element);
  // Returns the removed chunks, so that the caller can free them in the background.
  ListChunks Erase(size_t begin, size_t end);
  // Passes the packed first or last element to `show`, and erases it. Returns false, and does
  // nothing, if it is alone in its block.
  bool Pop(bool last, FunctionRef<void(std::string_view)> show);
  // Erases the first or last `limit` elements that equal `element`. Returns their number.
  size_t EraseEqual(std::string_view element, size_t limit, bool from_end);

  size_t memory_bytes() const override {
    return AllocationSize(sizeof(LargeList)) + chunks_.memory_bytes();
  }
  size_t allocation_count() const override { return chunks_.chunk_count(); }
  Body* Clone(int home) const override { return new LargeList(home, chunks_); }
  void Save(ValueSink& out) const override;
  std::unique_ptr<ValueImage> Capture(Keyspace& keyspace) override;
  static LargeList* Load(int home, ValueSource& in);  // null: malformed

 private:
  using Place = ListChunks::Place;

  void Change(const Place& place, size_t at, size_t removed, std::string_view packed, size_t added);
  // Merges the chunk with the next one if both are small. Returns true if it did, which invalidates
  // places.
  bool JoinWithNext(const Place& place);
  // Like JoinWithNext, with either neighbour.
  void JoinWithNeighbour(const Place& place);

  ListChunks chunks_;
};

// Like LargeList::EraseEqual, for one block. Stores the remaining packed elements in *rest.
size_t EraseEqualFrom(PackedList list, std::string_view element, size_t limit, bool from_end,
                      std::string* rest);

}  // namespace kiwi::keyspace
