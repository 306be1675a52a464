// The HNSW graphs of one segment, for approximate vector search.
#pragma once

#include <cstddef>
#include <memory>

#include "base/status.h"
#include "search/index/segment.h"
#include "search/index/stop_check.h"
#include "search/language/schema.h"

namespace kiwi::search {

// Immutable, and does not refer to the segment. Any number of threads may use it at once.
class Graphs {
 public:
  // Estimates the memory of Build's result. Returns 0 if the segment needs no graph, because no
  // HNSW field has enough vectors in it.
  static size_t EstimateBytes(const Schema& schema, const Segment& segment);
  // Takes about a millisecond for each vector. Fails if it is stopped, or if memory runs out.
  static Result<std::shared_ptr<const Graphs>> Build(const Schema& schema, const Segment& segment,
                                                     StopCheck& stop);
  ~Graphs();

  size_t memory_bytes() const;
};

}  // namespace kiwi::search
