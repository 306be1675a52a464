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
#include "search/index/stop_check.h"
#include "search/language/schema.h"

namespace kiwi::search {

class Graphs;
class Segment;
struct FieldIndex;

// A segment as one view sees it. It owns nothing.
struct SegmentView {
  const Segment* segment = nullptr;
  const Bitmap* dead = nullptr;    // The documents to ignore, or null for none.
  const Graphs* graphs = nullptr;  // Null if vectors are to be scanned.
};

// Documents are numbered from 0, in the order of their keys. All functions that take a schema or a
// request require the schema with which the segment was built.
class Segment {
 public:
  // The documents' keys must be distinct, and may be in any order. Fails only if it is stopped.
  static Result<std::shared_ptr<const Segment>> Build(const Schema& schema,
                                                      std::span<const Document> documents,
                                                      StopCheck& stop);
  // Returns a segment of all live documents, whose keys must be distinct. It may be empty. Needs
  // about twice the result's memory while it runs. Fails only if it is stopped.
  static Result<std::shared_ptr<const Segment>> Merge(const Schema& schema,
                                                      std::span<const SegmentView> parts,
                                                      StopCheck& stop);
  ~Segment();

  size_t size() const;
  std::optional<DocId> Find(std::string_view key) const;
  std::string_view key(DocId doc) const;
  uint16_t slot(DocId doc) const;
  int64_t due_ms(DocId doc) const;  // See Document::due_ms.
  // Returns the documents whose due_ms has passed at `now_ms`, earliest first, in logarithmic time.
  // The result for a later time begins with the result for an earlier one.
  std::span<const DocId> DueAt(int64_t now_ms) const;

  size_t memory_bytes() const;  // Takes constant time.
  // These sum over all fields, and include dead documents. They are for FT.INFO.
  size_t term_count() const;
  size_t record_count() const;
};

}  // namespace kiwi::search
