// A block of packed strings: a small list, or a chunk of a large one. It has a 6-byte header,
// followed by the elements (packed_element.h). The header holds the count and a mark, which is the
// index and offset of one element. Searches start at the mark, so a change at the end need not scan
// the block.
#pragma once

#include <cstdint>
#include <cstring>
#include <string>
#include <string_view>

#include "base/check.h"
#include "keyspace/types/packed_element.h"

namespace kiwi::keyspace {

class PackedList {
  struct Header {
    uint16_t count;
    uint16_t mark_index;
    uint16_t mark_offset;
  };

 public:
  static constexpr size_t kHeaderBytes = sizeof(Header);

  explicit PackedList(std::string_view block) : block_(block) {}
  // Makes a block of packed elements.
  static std::string Make(std::string_view elements, size_t count);
  bool Valid() const;  // for untrusted blocks

  size_t size() const { return header().count; }
  std::string_view block() const { return block_; }
  std::string_view elements() const { return ElementsFrom(0); }
  // Returns the offset of element i in elements(). For i == size(), returns the end.
  size_t OffsetOf(size_t i) const { return Find(i).at.offset; }
  // The element as it is packed.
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

  // Replaces `removed` elements at position `at` with `added` packed ones. The views must stay
  // valid until Apply.
  class Change {
   public:
    Change(PackedList list, size_t at, size_t removed, std::string_view packed, size_t added);
    // Returns the packed elements to be removed. The view is valid until the block changes or
    // moves.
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
    size_t offset = 0;  // after the header
  };
  struct Found {
    Spot at;
    Spot mark;  // new mark: near `at`, or the header's own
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

}  // namespace kiwi::keyspace
