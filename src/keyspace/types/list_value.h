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
  kListPacked = 0,  // a PackedList
  kListLarge = 1,   // a LargeList
};

// Views stay valid until the list is changed. Integers are kept as such: their digits lie in a scratch,
// and are valid until it is used again.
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
  // Returns how many bytes the elements of [begin, end) take, with their neighbours in the same blocks.
  size_t BytesOf(size_t begin, size_t end) const;
  // Visits the positions in [begin, end) of elements that are equal, from the last to the first if
  // `reverse`. False from visit stops.
  void FindEqual(size_t begin, size_t end, bool reverse, std::string_view text,
                 FunctionRef<bool(size_t)> visit) const;
  const ListChunks* chunks() const { return chunks_; }  // null: it is packed in one block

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
  // The text is none of this list's own views.
  void Insert(size_t position, std::string_view text);
  void Replace(size_t position, std::string_view text);
  void Erase(size_t begin, size_t end);
  // Raises the change event without changing anything. WATCH does not see it. The list must exist.
  void TouchUnwatched() {
    edit_.KeepUnwatched();
    edit_.Touch();
  }
  // Erases the first or the last element, and shows it before. The list must exist.
  void Pop(bool last, FunctionRef<void(std::string_view)> show);
  // Erases up to `limit` elements that are equal, the first or the last ones. Returns how many.
  size_t EraseEqual(std::string_view text, size_t limit, bool from_end);

 private:
  LargeList* large() const;
  // Changes the packed block. False: it would be too large, and is a LargeList now.
  bool ChangePacked(size_t at, size_t removed, std::string_view packed, size_t added);
  void Apply(const PackedList::Change& change);
  void MakeLarge();
  // Runs it on the large list and accounts for what it does.
  void ChangeLarge(FunctionRef<void(LargeList&)> change);

  Keyspace& keyspace_;
  Edit edit_;
};

}  // namespace kiwi::keyspace
