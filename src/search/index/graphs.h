// The HNSW graphs of one segment, for approximate vector search.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <span>
#include <vector>

#include "base/function_ref.h"
#include "base/status.h"
#include "search/index/segment.h"
#include "search/index/stop_check.h"
#include "search/language/schema.h"

namespace kiwi::search {

// Immutable, and does not refer to the segment. Any number of threads may use it at once.
class Graphs {
 public:
  // Estimates the memory that Build needs. Returns 0 if the segment needs no graph, because no
  // HNSW field has enough vectors in it.
  static size_t EstimateBytes(const Schema& schema, const Segment& segment);
  // Estimates the memory that the segment's vectors take in finished graphs, even if they are still
  // too few for one. So merging segments does not change the sum.
  static size_t FinalBytes(const Schema& schema, const Segment& segment);
  // Takes about a millisecond for each vector. Fails if it is stopped, or if memory runs out.
  static Result<std::shared_ptr<const Graphs>> Build(const Schema& schema, const Segment& segment,
                                                     StopCheck& stop);
  Graphs();
  ~Graphs();

  size_t memory_bytes() const { return memory_bytes_; }

  // Returns up to `ef` > 0 wanted entries of the field's FieldIndex that are near `vector`, roughly
  // nearest first. Returns none if the field has no graph.
  std::vector<uint32_t> Search(size_t field, std::span<const float> vector, size_t ef,
                               FunctionRef<bool(uint32_t entry)> is_wanted, StopCheck& stop) const;

 private:
  class Graph;

  std::vector<std::unique_ptr<Graph>> fields_;  // Null for a field without a graph.
  size_t memory_bytes_ = 0;
};

}  // namespace kiwi::search
