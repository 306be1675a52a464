// Lists: small ones packed in one block inside the object ("listpack"), larger ones in a LargeList beside it
// ("quicklist"). The object is of Type::kList; mutations need the key's stripe held exclusively.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "base/function_ref.h"
#include "keyspace/edit.h"
#include "keyspace/keyspace.h"
#include "keyspace/types/large_list.h"

namespace kiwi::keyspace {

// The encodings of a list. The numbers are part of the stored format.
enum ListEncoding : uint8_t {
  kListPacked = 0,  // an inline PackedList
  kListLarge = 1,   // a LargeList
};

// Views stay valid until the list is changed. Integers are formatted into the scratch, and stay
// valid until its next use.
class ListReader {
 public:
  explicit ListReader(const Object& object);
  // Reads a copy of chunks(), which needs no lock.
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

// Changes the list at key, creating it at the first Insert and deleting the key with the last element. The
// key is missing or a list (the caller has checked the type). Keeps the time to live.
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
  // Raises the change event without changing anything. WATCH does not see it. The list must exist.
  void TouchUnwatched() {
    edit_.KeepUnwatched();
    edit_.Touch();
  }
  // Passes the first or last element to `show`, and erases it. The list must exist.
  void Pop(bool last, FunctionRef<void(std::string_view)> show);
  // Erases the first or last `limit` elements that equal `text`. Returns their number.
  size_t EraseEqual(std::string_view text, size_t limit, bool from_end);

 private:
  LargeList* large() const;
  // Changes the packed block. If the result would be too large, converts the list to a LargeList
  // instead and returns false.
  bool ChangePacked(size_t at, size_t removed, std::string_view packed, size_t added);
  void Apply(const PackedList::Change& change);
  void MakeLarge();
  // Runs `change` on the large list, and updates the memory accounting.
  void ChangeLarge(FunctionRef<void(LargeList&)> change);

  Keyspace& keyspace_;
  Edit edit_;
};

}  // namespace kiwi::keyspace
