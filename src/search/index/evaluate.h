// Evaluates a query, one segment at a time:
//
//   statistics = GatherStatistics(request, views, stop)
//   for each view: matches = Evaluate(request, view, statistics, request.depth() + margin, stop)
//   matches.Mask(doc) for each document that turns out to be stale
//   MakePage(request, the hits of all matches, the sum of their counts)
#pragma once

#include <cstddef>
#include <cstdint>
#include <span>
#include <vector>

#include "base/status.h"
#include "search/index/bitmap.h"
#include "search/index/hits.h"
#include "search/index/segment.h"
#include "search/index/stop_check.h"
#include "search/language/request.h"

namespace kiwi::search {

// The inputs of scores, summed over the live documents of the whole index. Scores are comparable
// only if they were computed with the same statistics. Segments that they do not cover may use them
// too.
struct Statistics {
  uint64_t documents = 0;
  uint64_t words = 0;
  std::vector<uint64_t> matches;  // The matching documents, for each Clause::scored.
};

bool NeedsScores(const Request& request);
// Returns at once if the request needs no scores. Fails only if it is stopped.
Result<Statistics> GatherStatistics(const Request& request, std::span<const SegmentView> views,
                                    StopCheck& stop);

// The matches of a query in one segment. For KNN, these are all documents that pass the filter and
// have a vector. Does not refer to the segment.
class Matches {
 public:
  Matches(Bitmap docs, size_t count, std::vector<Hit> hits);

  // Removes a document, if it is a match, in constant time.
  void Mask(DocId doc);
  size_t count() const { return count_; }
  const Bitmap& docs() const { return docs_; }
  size_t memory_bytes() const;  // Takes a pass over the hits.

  // Removes the masked hits from the ranking, and returns true if it has the best n matches, or
  // all. Otherwise evaluate again, with a greater depth or more dead documents.
  bool HasBest(size_t n);
  // These access the ranking, best first. After Mask, call HasBest before them.
  size_t ranked() const { return ranking_.size(); }
  const Hit& hit(size_t rank) const { return hits_[ranking_[rank].position]; }
  // Returns up to `n` hits that are not masked, best first.
  std::vector<Hit> Best(size_t n) const;

 private:
  // Far smaller than a Hit, so that HasBest is fast enough to run under locks.
  struct Rank {
    DocId doc;
    uint32_t position;  // In hits_.
  };

  Bitmap docs_;
  size_t count_;
  std::vector<Hit> hits_;
  std::vector<Rank> ranking_;
};

// Finds all live matches, and ranks the best `depth` of them. Fails only if it is stopped.
// The caller must reserve the memory of a result that it keeps.
Result<Matches> Evaluate(const Request& request, const SegmentView& view,
                         const Statistics& statistics, size_t depth, StopCheck& stop);

// Returns the score of each match in the order of their numbers, or nothing if the request needs no
// scores. The result is incomplete once `stop` has fired. Its size is added to `memory`.
std::vector<double> ScoreAll(const Request& request, const Segment& segment,
                             const Statistics& statistics, const Bitmap& matches,
                             WorkingMemory& memory, StopCheck& stop);

}  // namespace kiwi::search
