// The list type. A small list is packed into one block inside the object (encoding "listpack"), and
// a larger one is a LargeList ("quicklist").
//
// Objects passed to this API must be of Type::kList. Changes require the key's stripe lock in
// exclusive mode.
#pragma once

#include <atomic>
#include <cstdint>
#include <cstring>
#include <memory>
#include <string>
#include <string_view>

#include "base/check.h"
#include "base/function_ref.h"
#include "keyspace/body.h"
#include "keyspace/edit.h"
#include "keyspace/keyspace.h"
#include "keyspace/types/chunk_directory.h"
#include "keyspace/types/listpack.h"

namespace kiwi::keyspace {

// --- the packed form ---
//
// A block of packed strings: a small list, or a chunk of a large one. It has a 6-byte header,
// followed by the elements (listpack.h). The header holds the count and a mark, which is the
// index and offset of one element. Searches start at the mark, so a change at the end need not scan
// the block.

class PackedList {
  struct Header {
    uint16_t count;
    uint16_t mark_index;
    uint16_t mark_offset;
  };

 public:
  static constexpr size_t kHeaderBytes = sizeof(Header);

  explicit PackedList(std::string_view block) : block_(block) {}
  // Builds a block from `count` elements that are already packed.
  static std::string Make(std::string_view elements, size_t count);
  bool Valid() const;  // Validates an untrusted block.

  size_t size() const { return header().count; }
  std::string_view block() const { return block_; }
  std::string_view elements() const { return ElementsFrom(0); }
  // Returns the offset of element i in elements(). For i == size(), returns the end.
  size_t OffsetOf(size_t i) const { return Find(i).at.offset; }
  // Returns element i in its packed encoding.
  std::string_view At(size_t i) const {
    std::string_view rest = ElementsFrom(OffsetOf(i));
    return Take(&rest);
  }
  // Visits the packed elements of [begin, end).
  template <typename Visit>
  void ForEach(size_t begin, size_t end, Visit visit) const {
    if (begin >= end) return;
    std::string_view rest = ElementsFrom(OffsetOf(begin));
    for (; begin < end; ++begin) visit(Take(&rest));
  }

  // A planned edit of a block, which replaces `removed` elements at position `at` with new ones.
  // `packed` holds the new elements, and `added` is their number. The block and `packed` must stay
  // valid until Apply.
  class Change {
   public:
    Change(PackedList list, size_t at, size_t removed, std::string_view packed, size_t added);
    // Returns the packed elements to be removed, valid until the block changes or moves.
    std::string_view removed() const { return removed_; }
    size_t new_size() const { return old_size_ - removed_.size() + packed_.size(); }
    // `block` must have room for both the old and the new size.
    void Apply(char* block) const;

   private:
    const size_t old_size_;
    const std::string_view packed_;
    size_t offset_ = 0;
    std::string_view removed_;
    Header header_;
  };

 private:
  struct Spot {
    size_t index = 0;
    size_t offset = 0;  // byte offset from the end of the header
  };
  struct Found {
    Spot at;
    Spot mark;  // new mark for the header: near `at`, or unchanged
  };
  static constexpr size_t kMarkDistance = 16;

  Header header() const {
    Header header;
    std::memcpy(&header, block_.data(), sizeof(header));
    return header;
  }
  std::string_view ElementsFrom(size_t offset) const {
    return block_.substr(kHeaderBytes + offset);
  }
  static std::string_view Take(std::string_view* rest) {
    std::string_view element;
    const bool taken = TakeElement(rest, &element);
    KIWI_CHECK(taken, "a packed list is cut short");
    return element;
  }
  Found Find(size_t i) const;

  std::string_view block_;
};

// --- the large form ---
//
// A large list consists of packed blocks of up to 4 KiB in a ChunkDirectory. A longer element gets
// a block of its own.

// A chunk of a large list: this header, followed by a PackedList block in the same allocation.
class ListChunk {
 public:
  struct Bound {};  // Lists are not searched by key.
  std::atomic<uint32_t> refs{1};

  static ListChunk* New(std::string_view block);
  static void Free(ListChunk* chunk) { std::free(chunk); }
  ListChunk* Copy() const { return New(list().block()); }
  // Applies `change` to the chunk. Returns the chunk, which may have been reallocated.
  static ListChunk* Apply(ListChunk* chunk, const PackedList::Change& change);

  PackedList list() const { return PackedList({reinterpret_cast<const char*>(this + 1), size_}); }
  size_t count() const { return list().size(); }
  Bound bound() const { return {}; }
  size_t memory_bytes() const { return AllocationSize(sizeof(ListChunk) + size_); }

 private:
  explicit ListChunk(size_t size) : size_(static_cast<uint32_t>(size)) {}
  static ListChunk* Resize(ListChunk* chunk, size_t size);
  char* bytes() { return reinterpret_cast<char*>(this + 1); }

  uint32_t size_;  // size of the block
};

using ListChunks = ChunkDirectory<ListChunk>;

class LargeList final : public Body {
 public:
  explicit LargeList(int home) : Body(home) {}
  LargeList(int home, ListChunks chunks) : Body(home), chunks_(std::move(chunks)) {}

  size_t size() const override { return chunks_.size(); }
  const ListChunks& chunks() const { return chunks_; }

  // All methods take `element` in the packed encoding (listpack.h).
  void Insert(size_t rank, std::string_view element);
  void Replace(size_t rank, std::string_view element);
  // Erases the elements in [begin, end). Returns the chunks that lay entirely within that range, so
  // that the caller can free them in the background.
  ListChunks Erase(size_t begin, size_t end);
  // Passes the first element (or the last, if `last` is true) to `show` in its packed encoding, and
  // then erases it. Returns false, and does nothing, if it is the only element in its block.
  bool Pop(bool last, FunctionRef<void(std::string_view)> show);
  // Erases up to `limit` elements that equal `element`, searching from the tail if `from_end` is
  // true. Returns the number erased.
  size_t EraseEqual(std::string_view element, size_t limit, bool from_end);

  size_t memory_bytes() const override {
    return AllocationSize(sizeof(LargeList)) + chunks_.memory_bytes();
  }
  size_t allocation_count() const override { return chunks_.chunk_count(); }
  Body* Clone(int home) const override;
  void Defrag(Mover& mover) override { chunks_.Defrag(mover); }
  void Save(ValueSink& out) const override;
  std::unique_ptr<ValueImage> Capture(Keyspace& keyspace) override;
  // Returns null if the input is malformed.
  static LargeList* Load(int home, ValueSource& in);

 private:
  using Place = ListChunks::Place;

  void Change(const Place& place, size_t at, size_t removed, std::string_view packed, size_t added);
  // Merges the chunk with the next one if both are small. Returns true if it did, which invalidates
  // every Place.
  bool JoinWithNext(const Place& place);
  // Merges a small chunk with a small neighbour, trying the previous one first. Invalidates every
  // Place.
  void JoinWithNeighbour(const Place& place);

  ListChunks chunks_;
};

// Like LargeList::EraseEqual, for one block. Stores the remaining packed elements in *rest.
size_t EraseEqualFrom(PackedList list, std::string_view element, size_t limit, bool from_end,
                      std::string* rest);

// --- reader and writer ---

// The encodings of a list. The numbers are part of the stored format.
enum ListEncoding : uint8_t {
  kListPacked = 0,  // an inline PackedList
  kListLarge = 1,   // a LargeList
};

// Reads a list. Views stay valid until the list is changed. An integer element is formatted into
// `scratch`, and its view is valid until the next use of `scratch`.
class ListReader {
 public:
  explicit ListReader(const Object& object);
  // Reads from a copy of another reader's chunks(). Such a copy can be read without a lock.
  explicit ListReader(const ListChunks& chunks) : chunks_(&chunks), packed_(std::string_view()) {}

  size_t size() const { return chunks_ != nullptr ? chunks_->size() : packed_.size(); }
  std::string_view At(size_t i, StringScratch& scratch) const;  // i < size()
  // Visits the elements of [begin, end), from the last to the first if `reverse`.
  void ForEach(size_t begin, size_t end, bool reverse,
               FunctionRef<void(std::string_view)> visit) const;
  // Returns the size of the blocks that hold the elements of [begin, end).
  size_t BytesOf(size_t begin, size_t end) const;
  // Visits the positions in [begin, end) whose elements equal `text`, backwards if `reverse`, until
  // `visit` returns false.
  void FindEqual(size_t begin, size_t end, bool reverse, std::string_view text,
                 FunctionRef<bool(size_t)> visit) const;
  const ListChunks* chunks() const { return chunks_; }  // null for a packed list

 private:
  const ListChunks* chunks_ = nullptr;
  PackedList packed_;
};

// Changes the list at `key`. The first Insert creates the key, and removing the last element
// deletes it. The caller has checked that the key is missing or holds a list. The key keeps its
// time to live.
class ListWriter {
 public:
  ListWriter(Db& db, std::string_view key);
  ListWriter(const ListWriter&) = delete;
  ListWriter& operator=(const ListWriter&) = delete;

  size_t size() const;
  // `text` must not point into this list.
  void Insert(size_t position, std::string_view text);
  void Replace(size_t position, std::string_view text);
  void Erase(size_t begin, size_t end);
  // Raises a change event for the key without modifying the list. WATCH ignores this event. The
  // list must exist.
  void TouchUnwatched() {
    edit_.KeepUnwatched();
    edit_.Touch();
  }
  // Passes the first element (or the last, if `last` is true) to `show`, and then erases it. The
  // list must exist.
  void Pop(bool last, FunctionRef<void(std::string_view)> show);
  // Erases up to `limit` elements that equal `text`, searching from the tail if `from_end` is true.
  // Returns the number erased.
  size_t EraseEqual(std::string_view text, size_t limit, bool from_end);

 private:
  LargeList* large() const;
  // Applies a change to the packed block. If the result would be too large, converts the list to a
  // LargeList instead, and returns false without applying the change.
  bool ChangePacked(size_t at, size_t removed, std::string_view packed, size_t added);
  void Apply(const PackedList::Change& change);
  void MakeLarge();
  // Runs `change` on the large list, and updates the memory accounting.
  void ChangeLarge(FunctionRef<void(LargeList&)> change);

  Keyspace& keyspace_;
  Edit edit_;
};

}  // namespace kiwi::keyspace
