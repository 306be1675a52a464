// The index of one field in one segment. Only search/index looks inside.
#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <map>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "search/index/bitmap.h"

namespace kiwi::search {

// A list of strings in one block.
class Strings {
 public:
  size_t size() const { return ends_.size(); }
  std::string_view operator[](size_t i) const {
    const size_t begin = i == 0 ? 0 : ends_[i - 1];
    return {bytes_.data() + begin, ends_[i] - begin};
  }
  // These require a sorted list.
  size_t LowerBound(std::string_view text) const;
  std::optional<size_t> Find(std::string_view text) const;

  void Add(std::string_view text) {
    bytes_.append(text);
    ends_.push_back(bytes_.size());
  }
  // Frees the spare capacity, and returns the bytes that remain allocated.
  size_t Shrink();

 private:
  std::string bytes_;
  std::vector<size_t> ends_;
};

// Reads a varint that a segment has written, and so does not check it.
inline uint32_t TakeTrustedVarint(const char** at) {
  uint32_t value = 0;
  for (int shift = 0;; shift += 7) {
    const auto byte = static_cast<unsigned char>(*(*at)++);
    value |= uint32_t{byte & 0x7fu} << shift;
    if (byte < 0x80) return value;
  }
}

// Returns the number of positions in a posting of a TEXT field.
inline size_t CountPositions(std::string_view positions) {
  return static_cast<size_t>(
      std::ranges::count_if(positions, [](char c) { return (c & 0x80) == 0; }));
}

// Only the members for the field's type are filled.
struct FieldIndex {
  static constexpr uint32_t kNoRank = UINT32_MAX;

  // Visits the documents that have a term, in ascending order, with the term's encoded positions.
  template <typename Visit>
  void ForEachPosting(size_t term, Visit visit) const {
    const std::string_view list = postings[term];
    DocId doc = 0;
    for (const char* at = list.data(); at != list.data() + list.size();) {
      doc += TakeTrustedVarint(&at);
      const uint32_t size = has_positions ? TakeTrustedVarint(&at) : 0;
      visit(doc, std::string_view(at, size));
      at += size;
    }
  }
  std::span<const float> VectorAt(size_t entry) const {
    return {floats.data() + entry * dimensions, dimensions};
  }
  std::optional<std::string_view> FindOriginal(DocId doc) const;
  void AddOriginal(DocId doc, std::string_view text);  // In the order of the documents.

  Bitmap present;  // The documents that have a value.

  // Aggregations read NUMERIC and SORTABLE fields from their sort values. These differ from the
  // document if a JSON path selects an array, a boolean or null. An original is the marked
  // ReturnedText of such a value, or empty for null.
  std::vector<DocId> original_docs;  // Sorted.
  Strings originals;

  // TAG and TEXT. A list of postings has, for each document, the distance from the previous one.
  // For TEXT, the size of its positions follows, and then the distances between them. All of these
  // are varints. Positions continue from one field of a document to the next.
  bool has_positions = false;
  Strings terms;  // Sorted.
  Strings postings;
  size_t posting_count = 0;
  std::map<size_t, Bitmap> frequent;  // The documents of the terms with long postings.
  Strings stems;                      // Sorted, with one for each term that is not its own stem.
  std::vector<uint32_t> stem_terms;
  Strings sort_keys;                 // Sorted and distinct. Also for a SORTABLE GEO field.
  std::vector<uint32_t> sort_ranks;  // Each document's position in sort_keys, or kNoRank.

  // NUMERIC, GEO and VECTOR have an entry for each value. Vectors are in the order of documents,
  // and the others in that of `numbers`.
  std::vector<DocId> entry_docs;
  std::vector<double> numbers;  // For GEO, the latitudes.
  std::vector<double> longitudes;
  std::vector<double> sort_numbers;  // Each document's first number, or NaN.
  // quantiles[i] has the documents of the first i * quantile_step entries, so that a wide range is
  // the difference of two bitmaps. Empty for a small segment, or if a document has several numbers.
  std::vector<Bitmap> quantiles;
  size_t quantile_step = 0;
  size_t dimensions = 0;
  std::vector<float> floats;  // For COSINE, the vectors are normalized.
};

}  // namespace kiwi::search
