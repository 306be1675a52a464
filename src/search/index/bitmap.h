// A set of the documents of one segment.
#pragma once

#include <bit>
#include <cstddef>
#include <cstdint>
#include <vector>

namespace kiwi::search {

// The position of a document in its segment.
using DocId = uint32_t;

// Holds numbers below a fixed size. Both operands of an operation must have the same size.
class Bitmap {
 public:
  Bitmap() = default;
  explicit Bitmap(size_t size) : words_((size + 63) / 64) {}
  static Bitmap Full(size_t size);

  bool Has(DocId doc) const { return (words_[doc / 64] >> (doc % 64) & 1) != 0; }
  void Add(DocId doc) { words_[doc / 64] |= uint64_t{1} << (doc % 64); }
  void Remove(DocId doc) { words_[doc / 64] &= ~(uint64_t{1} << (doc % 64)); }

  size_t Count() const;  // Takes a pass over the bitmap.
  void Unite(const Bitmap& other);
  void Intersect(const Bitmap& other);
  void Subtract(const Bitmap& other);

  // Visits the members in ascending order, until `visit` returns false. It may remove its member.
  template <typename Visit>
  void ForEach(Visit visit) const {
    for (size_t i = 0; i < words_.size(); ++i) {
      for (uint64_t word = words_[i]; word != 0; word &= word - 1) {
        if (!visit(static_cast<DocId>(i * 64 + static_cast<size_t>(std::countr_zero(word)))))
          return;
      }
    }
  }

  size_t memory_bytes() const { return words_.capacity() * sizeof(uint64_t); }

 private:
  std::vector<uint64_t> words_;
};

}  // namespace kiwi::search
