// The merger's thread keeps the segments of each index few, rewrites those with many dead
// documents, and builds the HNSW graphs.
//
// A graph or a large merge can take minutes, while the indexer goes on adding small segments. So a
// long job interrupts itself for the smaller merges that have become due.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <memory>
#include <vector>

#include "base/runtime/runtime.h"
#include "keyspace/keyspace.h"
#include "search/node/catalog.h"
#include "search/node/index.h"

namespace kiwi::search {

// The public methods are thread-safe.
class Merger {
 public:
  // The arguments must outlive this object.
  Merger(const keyspace::Keyspace* keyspace, Catalog* catalog, runtime::Runtime* runtime);

  // Call this when a view or the catalog has changed.
  void Wake();
  bool started() const { return thread_.started(); }

  // Returns the number of merges and graphs that the index lacks, if nothing more is written.
  size_t CountPending(const Index& index) const;
  uint64_t merges() const { return merges_; }

 private:
  // Returns the pause until the next round.
  runtime::Duration Round();
  size_t MergeBytesMax(bool idle) const;
  // These return true if they have changed the index, or have failed because it has changed.
  bool Merge(Index& index, size_t bytes_max);
  bool BuildGraphs(Index& index);
  // Runs the merges that are due, within a longer job.
  void MergeMeanwhile(size_t bytes_max);

  const keyspace::Keyspace& keyspace_;
  Catalog& catalog_;
  std::atomic<bool> changed_{false};  // Set by Wake, for a job that is running.
  std::atomic<uint64_t> merges_{0};
  std::vector<const Segment*> merging_;  // The sources of the running merges. Only for the thread.
  runtime::Service thread_;              // Declared last, because it uses the other fields.
};

}  // namespace kiwi::search
