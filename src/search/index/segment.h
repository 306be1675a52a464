// A segment is an immutable index of some documents. Any number of threads may read it at once.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <optional>
#include <span>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "search/index/bitmap.h"
#include "search/index/document.h"
#include "search/index/field_index.h"
#include "search/index/stop_check.h"
#include "search/language/schema.h"

namespace kiwi::search {

// Unless a text is SORTABLE, a segment keeps only this much of it for SORTBY.
inline constexpr size_t kTextSortKeyBytes = 64;
inline bool HasCutSortKeys(const Field& field) {
  return field.type == FieldType::kText && !field.sortable;
}

class Graphs;
class Segment;

// A segment as one view sees it. It owns nothing.
struct SegmentView {
  const Segment* segment = nullptr;
  const Bitmap* dead = nullptr;        // The documents to ignore, or null for none.
  const Graphs* graphs = nullptr;      // Null if vectors are to be scanned.
  const Expiries* expiries = nullptr;  // Null for those of the segment.
};

// Documents are numbered from 0, in the order of their keys. All functions that take a schema or a
// request require the schema with which the segment was built.
class Segment {
 public:
  // The documents' keys must be distinct, and may be in any order. Fails only if it is stopped.
  static Result<std::shared_ptr<const Segment>> Build(const Schema& schema,
                                                      std::span<const Document> documents,
                                                      StopCheck& stop);
  // Estimates the peak of the memory that Build allocates. Reads all values.
  static size_t BuildBytes(const Schema& schema, std::span<const Document> documents);
  // Returns a segment of all live documents, whose keys must be distinct. It may be empty. Needs
  // about twice the result's memory while it runs. Fails only if it is stopped.
  static Result<std::shared_ptr<const Segment>> Merge(const Schema& schema,
                                                      std::span<const SegmentView> parts,
                                                      StopCheck& stop);

  size_t size() const { return keys_.size(); }
  std::optional<DocId> Find(std::string_view key) const;
  std::string_view key(DocId doc) const { return keys_[doc]; }
  uint16_t slot(DocId doc) const { return slots_[doc]; }
  const Digest& digest(DocId doc) const { return digests_[doc]; }
  // Returns the times as of the segment's creation. A view may have newer ones.
  const Expiries& expiries() const { return expiries_; }

  size_t memory_bytes() const { return memory_bytes_; }
  // These sum over all fields, and include dead documents. They are for FT.INFO.
  size_t term_count() const { return term_count_; }
  size_t record_count() const { return record_count_; }

  // --- for search/index and search/aggregate only ---

  const FieldIndex& field(size_t position) const { return fields_[position]; }
  // These count the indexed words of all TEXT fields.
  uint32_t words(DocId doc) const { return words_.empty() ? 0 : words_[doc]; }
  uint64_t total_words() const { return total_words_; }
  // Returns the weighted occurrences of the document's most frequent word.
  float top_frequency(DocId doc) const { return words_.empty() ? 0 : top_frequencies_[doc]; }

 private:
  Segment() = default;
  void AddDocument(std::string_view key, uint16_t slot, const Digest& digest, uint32_t words);
  Result<std::shared_ptr<const Segment>> Finish(const Schema& schema, std::vector<Due> dues,
                                                StopCheck& stop) &&;

  Strings keys_;
  std::vector<uint16_t> slots_;
  std::vector<Digest> digests_;
  Expiries expiries_;
  // These two are empty if no document has a word.
  std::vector<uint32_t> words_;
  std::vector<float> top_frequencies_;
  std::vector<FieldIndex> fields_;
  uint64_t total_words_ = 0;
  size_t memory_bytes_ = 0;
  size_t term_count_ = 0;
  size_t record_count_ = 0;
};

}  // namespace kiwi::search
