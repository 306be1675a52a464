// Finds the documents of one segment that match a clause.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <set>
#include <string_view>
#include <utility>
#include <vector>

#include "base/function_ref.h"
#include "search/index/bitmap.h"
#include "search/index/field_index.h"
#include "search/index/segment.h"
#include "search/index/stop_check.h"
#include "search/language/query.h"
#include "search/language/schema.h"

namespace kiwi::search {

// Returns true if a clause about text matches a word of the field. It is the slow equivalent of
// Matcher::ForEachTerm.
bool MatchesWord(const Schema& schema, const Clause& clause, size_t field, std::string_view word,
                 StopCheck& stop);

// Results include dead documents, and are incomplete once `stop` has fired.
class Matcher {
 public:
  Matcher(const Schema& schema, const Segment& segment, StopCheck& stop)
      : schema_(schema), segment_(segment), stop_(stop) {}

  // Returns a bitmap of the segment's size.
  Bitmap Match(const Clause& clause);
  // Visits the terms of one of the clause's fields that the clause matches.
  void ForEachTerm(const Clause& clause, size_t field, FunctionRef<void(size_t term)> visit);
  // Returns the distance of the document's nearest vector, if it is within the clause's radius.
  std::optional<float> DistanceOf(const Clause& range, DocId doc);
  // Visits those of `docs` that have words of the query. Their spread is the Euclidean norm of the
  // least distances between the words of neighbouring operands. Filters do not affect it.
  void ForEachSpread(const Clause& query, const Bitmap& docs,
                     FunctionRef<void(DocId doc, double spread)> visit);

 private:
  // A document and a position.
  using WordPlace = std::pair<DocId, uint64_t>;

  void AddMatches(const Clause& clause, Bitmap* out);
  Bitmap Intersection(const Clause& clause);
  // Removes the documents that do not match. Tests them one by one if that is cheaper than Match.
  void Narrow(const Clause& clause, Bitmap* docs);
  void AddTerm(const FieldIndex& index, size_t term, Bitmap* out);
  void AddPhrase(const Clause& phrase, Bitmap* out);
  // Removes the documents in which the children's words are too far apart, or out of order.
  void NarrowByDistance(const Clause& all, Bitmap* docs);
  // Passes `docs` to `take` in parts. It returns false for a part that has too many places.
  void ForEachPart(const Bitmap& docs,
                   FunctionRef<bool(const Bitmap& part, size_t places_max)> take);
  // Adds those of `docs` that pass to *near. Returns false instead if they have too many places.
  bool AddNear(const Clause& all, const Bitmap& docs, size_t places_max, Bitmap* near);
  // Appends the places of the clause's words in `docs`, until they exceed `places_max`. Skips the
  // fields and terms in *seen.
  void FindPlaces(const Clause& clause, const Bitmap& docs, size_t places_max,
                  std::set<std::pair<size_t, size_t>>* seen, std::vector<WordPlace>* places);
  void AddRange(const Clause& range, Bitmap* out);
  void AddRadius(const Clause& circle, Bitmap* out);
  // Charges for a pass over a bitmap.
  bool SpendPass() { return stop_.Spend(16 + segment_.size() / 128); }

  const Schema& schema_;
  const Segment& segment_;
  StopCheck& stop_;
  WorkingMemory places_memory_{stop_};  // For the longest list of word positions so far.
};

}  // namespace kiwi::search
