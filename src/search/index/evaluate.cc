#include "search/index/evaluate.h"

#include <algorithm>
#include <cmath>
#include <cstddef>
#include <cstdint>
#include <limits>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <tuple>
#include <utility>
#include <variant>
#include <vector>

#include "search/index/field_index.h"
#include "search/index/graphs.h"
#include "search/index/matcher.h"

namespace kiwi::search {
namespace {

constexpr double kNoValue = std::numeric_limits<double>::quiet_NaN();

// Returns true if all matches have the same score, because that comes from a single tag which they
// all have, and documents without words have the same length.
bool ScoresAreEqual(const Request& request) {
  const Clause& filter = request.query.filter;
  const auto is_scored = [](const Clause& clause) {
    return clause.scored >= 0 && clause.kind == Clause::Kind::kTerm;
  };
  return request.query.scored_clauses == 1 &&
         (is_scored(filter) ||
          (filter.kind == Clause::Kind::kAnd && std::ranges::any_of(filter.children, is_scored))) &&
         std::ranges::count(request.schema->fields, FieldType::kText, &Field::type) == 0;
}

void CountMatches(const Clause& clause, const SegmentView& view, Matcher& matcher, StopCheck& stop,
                  Statistics* statistics) {
  if (clause.kind == Clause::Kind::kNot || stop.stopped()) return;
  for (const Clause& child : clause.children) CountMatches(child, view, matcher, stop, statistics);
  if (clause.scored < 0) return;
  Bitmap matches = matcher.Match(clause);
  if (view.dead != nullptr) matches.Subtract(*view.dead);
  statistics->matches[static_cast<size_t>(clause.scored)] += matches.Count();
}

// Scores the matches of a query. All terms that one clause expands to count as one term.
class Scorer {
 public:
  Scorer(const Request& request, const Segment& segment, const Statistics& statistics,
         const Bitmap& matches, StopCheck& stop)
      : schema_(*request.schema),
        scoring_(request.scoring),
        segment_(segment),
        statistics_(statistics),
        stop_(stop),
        matcher_(schema_, segment, stop),
        places_(std::make_unique_for_overwrite<uint32_t[]>(segment.size())) {
    uint32_t count = 0;
    matches.ForEach([&](DocId doc) {
      places_[doc] = count++;
      return true;
    });
    tallies_.resize(count);
    if (count > 0) Add(request.query.filter, matches, schema_.score);
    if (scoring_ == Scoring::kStandardBm25) return;
    matcher_.ForEachSpread(request.query.filter, matches, [this](DocId doc, double spread) {
      tallies_[places_[doc]].score /= std::max(1.0, std::floor(spread));
    });
  }

  // Returns the memory that the caller must reserve for a scorer of `count` matches.
  static size_t BytesFor(const Segment& segment, size_t count) {
    return sizeof(uint32_t) * segment.size() + (sizeof(Tally) + 2 * sizeof(DocId)) * count;
  }

  double score(DocId match) const { return tallies_[places_[match]].score; }

 private:
  struct Tally {
    double score = 0;
    double frequency = 0;  // The weighted occurrences of the current clause.
  };

  // Adds the clause's share to those of `docs` that match it.
  void Add(const Clause& clause, const Bitmap& docs, double weight) {
    if (clause.kind == Clause::Kind::kNot || !stop_.Spend(16)) return;
    weight = std::min(weight * clause.weight, 1e100);
    if (clause.scored >= 0) return AddTerms(clause, docs, weight);
    std::optional<Bitmap> narrowed;
    WorkingMemory memory(stop_);
    if (!memory.Grow(docs.memory_bytes())) return;
    if (clause.kind == Clause::Kind::kAnd || clause.kind == Clause::Kind::kPhrase) {
      narrowed = matcher_.Match(clause);
      narrowed->Intersect(docs);
    }
    for (const Clause& child : clause.children) Add(child, narrowed ? *narrowed : docs, weight);
  }

  void AddTerms(const Clause& clause, const Bitmap& docs, double weight) {
    std::vector<DocId> found;
    for (const size_t field : clause.fields) {
      const FieldIndex& index = segment_.field(field);
      const double field_weight = schema_.fields[field].weight;
      if (field_weight == 0) continue;
      matcher_.ForEachTerm(clause, field, [&](size_t term) {
        if (!stop_.Spend(index.postings[term].size())) return;
        index.ForEachPosting(term, [&](DocId doc, std::string_view positions) {
          if (!docs.Has(doc)) return;
          double& frequency = tallies_[places_[doc]].frequency;
          if (frequency == 0) found.push_back(doc);
          const size_t occurrences = index.has_positions ? CountPositions(positions) : 1;
          frequency += field_weight * static_cast<double>(occurrences);
        });
      });
    }
    AddScores(clause, found, weight);
  }

  // Turns the clause's frequencies into scores (see README.md).
  void AddScores(const Clause& clause, std::span<const DocId> found, double weight) {
    constexpr double kK1 = 1.2;
    constexpr double kB = 0.75;
    const auto total = static_cast<double>(std::max<uint64_t>(statistics_.documents, 1));
    const auto having =
        static_cast<double>(statistics_.matches[static_cast<size_t>(clause.scored)]);
    const double idf = scoring_ == Scoring::kStandardBm25
                           ? std::log(1 + (total - having + 0.5) / (having + 0.5))
                           : std::logb(1 + (total + 1) / std::max(having, 1.0));
    const double average_words =
        static_cast<double>(std::max<uint64_t>(statistics_.words, 1)) / total;
    for (const DocId doc : found) {
      Tally& tally = tallies_[places_[doc]];
      const double frequency = std::exchange(tally.frequency, 0);
      if (scoring_ == Scoring::kStandardBm25) {
        const double length = 1 - kB + kB * segment_.words(doc) / average_words;
        tally.score += weight * idf * frequency * (kK1 + 1) / (frequency + kK1 * length);
      } else if (scoring_ == Scoring::kLegacyBm25) {
        // Clients compare all digits, and Redis has this constant in single precision.
        tally.score +=
            weight * idf * frequency / (frequency + double{1.2F} * (1 + average_words) / 2);
      } else {
        const double top = segment_.top_frequency(doc);
        tally.score += weight * idf * frequency / (top > 0 ? top : 1);
      }
    }
  }

  const Schema& schema_;
  const Scoring scoring_;
  const Segment& segment_;
  const Statistics& statistics_;
  StopCheck& stop_;
  Matcher matcher_;
  const std::unique_ptr<uint32_t[]> places_;  // Positions in tallies_, set only for matches.
  std::vector<Tally> tallies_;
};

// Keeps the documents with the lowest ranks, in time linear in the number of offers.
class BestDocs {
 public:
  explicit BestDocs(size_t count) : count_(count) {}

  // A rank of kNoValue comes after all others.
  void Offer(DocId doc, double rank) {
    const Entry entry(std::isnan(rank), std::isnan(rank) ? 0 : rank, doc);
    if (worst_ && entry >= *worst_) return;
    entries_.push_back(entry);
    if (entries_.size() < 2 * count_ + 16) return;
    std::ranges::nth_element(entries_, entries_.begin() + static_cast<ptrdiff_t>(count_));
    worst_ = entries_[count_];
    entries_.resize(count_);
  }

  // Returns the documents, best first.
  std::vector<DocId> Take() {
    std::ranges::sort(entries_);
    std::vector<DocId> docs(std::min(count_, entries_.size()));
    for (size_t i = 0; i < docs.size(); ++i) docs[i] = std::get<DocId>(entries_[i]);
    return docs;
  }

 private:
  using Entry = std::tuple<bool, double, DocId>;

  const size_t count_;
  std::vector<Entry> entries_;
  std::optional<Entry> worst_;
};

// Ranks the matches of one segment, in the order of KeepBest.
class Ranker {
 public:
  Ranker(const Request& request, const SegmentView& view, const Statistics& statistics,
         const Bitmap& matches, size_t count, StopCheck& stop)
      : request_(request),
        view_(view),
        segment_(*view.segment),
        matches_(matches),
        count_(count),
        stop_(stop),
        matcher_(*request.schema, segment_, stop) {
    if (NeedsScores(request)) scorer_.emplace(request, segment_, statistics, matches, stop);
  }

  // `depth` must be between 1 and the number of matches.
  std::vector<Hit> Best(size_t depth) {
    WorkingMemory memory(stop_);
    if (!memory.Grow(2 * sizeof(Hit) * depth)) return {};  // Half of it is for `best`.
    BestDocs best(depth);
    const auto offer_all = [&](auto rank_of) {
      matches_.ForEach([&](DocId doc) {
        best.Offer(doc, rank_of(doc));
        return stop_.Spend(2);
      });
    };
    const double sign = request_.sort && request_.sort->descending ? -1 : 1;
    if (request_.query.nearest) {
      if (!OfferFromGraph(depth, &best)) offer_all([&](DocId doc) { return DistanceOf(doc); });
    } else if (request_.sort && !request_.sort->field) {
      offer_all([&](DocId doc) { return sign * DistanceOf(doc); });
    } else if (request_.sort) {
      const FieldIndex& index = segment_.field(*request_.sort->field);
      if (!OfferInOrder(index, depth, sign, &best)) {
        offer_all([&](DocId doc) { return sign * SortValue(index, doc); });
      }
    } else if (scorer_) {
      offer_all([&](DocId doc) { return -scorer_->score(doc); });
    } else {
      matches_.ForEach([&](DocId doc) {
        best.Offer(doc, 0);
        return --depth > 0;
      });
    }
    std::vector<Hit> hits;
    const std::vector<DocId> docs = best.Take();
    hits.reserve(docs.size());
    for (const DocId doc : docs) {
      const size_t text_bytes = hits.emplace_back(HitOf(doc)).memory_bytes() - sizeof(Hit);
      if (!memory.Grow(text_bytes) || !stop_.Spend(32 + text_bytes / 16)) break;
    }
    return hits;
  }

 private:
  double DistanceOf(DocId doc) {
    const std::optional<float> distance =
        matcher_.DistanceOf(request_.query.distances[0].range, doc);
    return distance ? *distance : kNoValue;
  }

  static double SortValue(const FieldIndex& index, DocId doc) {
    if (!index.sort_numbers.empty()) return index.sort_numbers[doc];
    return index.sort_ranks[doc] == FieldIndex::kNoRank ? kNoValue : index.sort_ranks[doc];
  }

  // Walks the sorted numbers, which is faster than a pass over the matches if these are many. The
  // Offer functions return false, and offer nothing, if they do not apply.
  bool OfferInOrder(const FieldIndex& index, size_t depth, double sign, BestDocs* best) {
    const size_t size = index.numbers.size();
    const bool has_one_each = !index.quantiles.empty() && size == segment_.size();
    if (!has_one_each || depth * size / count_ > count_) return false;
    size_t offered = 0;
    double last = 0;
    for (size_t i = 0; i < size && stop_.Spend(1); ++i) {
      const size_t entry = sign > 0 ? i : size - 1 - i;
      if (offered >= depth && index.numbers[entry] != last) break;  // Keys decide among equals.
      if (!matches_.Has(index.entry_docs[entry])) continue;
      last = index.numbers[entry];
      best->Offer(index.entry_docs[entry], sign * last);
      ++offered;
    }
    return true;
  }

  bool OfferFromGraph(size_t depth, BestDocs* best) {
    // A search visits about 20 * ef * size / count nodes, each at a quarter of a scan's cost.
    const size_t ef = std::max(request_.query.nearest->ef_runtime, depth);
    if (view_.graphs == nullptr || 5 * ef * segment_.size() / count_ > count_) return false;
    const Clause& target = request_.query.distances[0].range;
    const std::vector<DocId>& entry_docs = segment_.field(target.fields[0]).entry_docs;
    const auto is_match = [&](uint32_t entry) { return matches_.Has(entry_docs[entry]); };
    std::vector<DocId> docs;
    Bitmap seen(segment_.size());  // A document may have several vectors.
    for (const uint32_t entry :
         view_.graphs->Search(target.fields[0], target.vector, ef, is_match, stop_)) {
      if (!seen.Has(entry_docs[entry])) docs.push_back(entry_docs[entry]);
      seen.Add(entry_docs[entry]);
      // The graph's order is nearly exact. The margin grows with EF, so that a client can make up
      // for vectors that 8 bits cannot tell apart.
      if (docs.size() == depth + ef / 3) break;
    }
    if (docs.size() < depth) return false;
    for (const DocId doc : docs) best->Offer(doc, DistanceOf(doc));
    return true;
  }

  Hit HitOf(DocId doc) {
    Hit hit;
    hit.key = segment_.key(doc);
    hit.doc = doc;
    if (scorer_) hit.score = scorer_->score(doc);
    if (!request_.query.distances.empty())
      hit.distance = matcher_.DistanceOf(request_.query.distances[0].range, doc);
    if (!request_.sort) return hit;
    if (!request_.sort->field) {
      if (hit.distance) hit.sort_key = double{*hit.distance};
    } else if (const FieldIndex& index = segment_.field(*request_.sort->field);
               index.present.Has(doc)) {
      if (index.sort_numbers.empty()) {
        hit.sort_key = std::string(index.sort_keys[index.sort_ranks[doc]]);
      } else {
        hit.sort_key = index.sort_numbers[doc];
      }
    }
    return hit;
  }

  const Request& request_;
  const SegmentView& view_;
  const Segment& segment_;
  const Bitmap& matches_;
  const size_t count_;
  StopCheck& stop_;
  Matcher matcher_;
  std::optional<Scorer> scorer_;
};

}  // namespace

bool NeedsScores(const Request& request) {
  if (request.query.scored_clauses == 0 || request.with_scores)
    return request.query.scored_clauses != 0;
  return request.depth() > 0 && !request.sort && !request.query.nearest && !ScoresAreEqual(request);
}

std::vector<double> ScoreAll(const Request& request, const Segment& segment,
                             const Statistics& statistics, const Bitmap& matches,
                             WorkingMemory& memory, StopCheck& stop) {
  std::vector<double> scores;
  if (!NeedsScores(request)) return scores;
  const size_t count = matches.Count();
  if (!memory.Grow(Scorer::BytesFor(segment, count) + sizeof(double) * count)) return scores;
  scores.reserve(count);
  const Scorer scorer(request, segment, statistics, matches, stop);
  matches.ForEach([&](DocId doc) {
    scores.push_back(scorer.score(doc));
    return true;
  });
  return scores;
}

Result<Statistics> GatherStatistics(const Request& request, std::span<const SegmentView> views,
                                    StopCheck& stop) {
  Statistics statistics;
  if (!NeedsScores(request)) return statistics;
  statistics.matches.resize(request.query.scored_clauses);
  for (const SegmentView& view : views) {
    statistics.documents += view.segment->size();
    statistics.words += view.segment->total_words();
    if (view.dead != nullptr) {
      view.dead->ForEach([&](DocId doc) {
        --statistics.documents;
        statistics.words -= view.segment->words(doc);
        return true;
      });
    }
    Matcher matcher(*request.schema, *view.segment, stop);
    CountMatches(request.query.filter, view, matcher, stop, &statistics);
    KIWI_RETURN_IF_ERROR(stop.status());
  }
  return statistics;
}

Matches::Matches(Bitmap docs, size_t count, std::vector<Hit> hits)
    : docs_(std::move(docs)), count_(count), hits_(std::move(hits)) {
  ranking_.reserve(hits_.size());
  for (uint32_t i = 0; i < hits_.size(); ++i) ranking_.push_back({hits_[i].doc, i});
}

size_t Matches::memory_bytes() const {
  size_t bytes = docs_.memory_bytes();
  for (const Hit& hit : hits_) bytes += hit.memory_bytes() + sizeof(Rank);
  return bytes;
}

void Matches::Mask(DocId doc) {
  if (!docs_.Has(doc)) return;
  docs_.Remove(doc);
  --count_;
}

bool Matches::HasBest(size_t n) {
  std::erase_if(ranking_, [this](Rank rank) { return !docs_.Has(rank.doc); });
  return ranking_.size() >= std::min(n, count_);
}

std::vector<Hit> Matches::Best(size_t n) const {
  std::vector<Hit> best;
  for (size_t i = 0; i < hits_.size() && best.size() < n; ++i) {
    if (docs_.Has(hits_[i].doc)) best.push_back(hits_[i]);
  }
  return best;
}

Result<Matches> Evaluate(const Request& request, const SegmentView& view,
                         const Statistics& statistics, size_t depth, StopCheck& stop) {
  const Query& query = request.query;
  Bitmap docs = Matcher(*request.schema, *view.segment, stop).Match(query.filter);
  if (view.dead != nullptr) docs.Subtract(*view.dead);
  if (query.nearest)
    docs.Intersect(view.segment->field(query.distances[0].range.fields[0]).present);
  const size_t count = docs.Count();
  std::vector<Hit> hits;
  WorkingMemory scores(stop);
  if (count > 0 && depth > 0 &&
      scores.Grow(NeedsScores(request) ? Scorer::BytesFor(*view.segment, count) : 0)) {
    hits = Ranker(request, view, statistics, docs, count, stop).Best(std::min(depth, count));
  }
  KIWI_RETURN_IF_ERROR(stop.status());
  return Matches(std::move(docs), count, std::move(hits));
}

}  // namespace kiwi::search
