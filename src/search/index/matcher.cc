#include "search/index/matcher.h"

#include <algorithm>
#include <cmath>
#include <cstddef>
#include <cstdint>
#include <cstring>
#include <map>
#include <numbers>
#include <numeric>
#include <optional>
#include <set>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/earth.h"
#include "base/glob.h"
#include "search/index/distance.h"
#include "search/language/text.h"

namespace kiwi::search {
namespace {

// Tests whether words are within a Levenshtein distance of one word, counted in characters.
class FuzzyWord {
 public:
  FuzzyWord(std::string_view word, size_t edits) : edits_(edits) {
    while (!word.empty()) word_.push_back(TakeCharacter(&word));
    row_.resize(word_.size() + 1);
  }

  bool Matches(std::string_view other, StopCheck& stop) {
    if (other.size() + edits_ < word_.size()) return false;
    std::iota(row_.begin(), row_.end(), 0);
    while (!other.empty()) {
      stop.Spend(row_.size());
      const char32_t character = TakeCharacter(&other);
      size_t diagonal = row_[0]++;
      for (size_t i = 1; i < row_.size(); ++i) {
        const size_t replaced = diagonal + (word_[i - 1] == character ? 0 : 1);
        diagonal = std::exchange(row_[i], std::min({replaced, row_[i] + 1, row_[i - 1] + 1}));
      }
      if (std::ranges::min(row_) > edits_) return false;
    }
    return row_.back() <= edits_;
  }

 private:
  const size_t edits_;
  std::u32string word_;
  std::vector<size_t> row_;  // The distances between the characters so far and each prefix.
};

// Returns the entries whose numbers are between `min` and `max`, both included.
std::pair<size_t, size_t> EntriesBetween(const FieldIndex& index, double min, double max) {
  if (std::isnan(min) || std::isnan(max)) return {0, 0};
  const auto begin = std::ranges::lower_bound(index.numbers, min);
  const auto end = std::upper_bound(begin, index.numbers.end(), max);
  return {begin - index.numbers.begin(), end - index.numbers.begin()};
}

// Tests terms against a clause with a pattern, which is any clause about text but kTerm.
class TermPattern {
 public:
  explicit TermPattern(const Clause& clause)
      : clause_(clause),
        fuzzy_(clause.kind == Clause::Kind::kFuzzy ? std::string_view(clause.text) : "",
               static_cast<size_t>(clause.edits)) {}

  bool Matches(std::string_view term, StopCheck& stop) {
    const std::string& text = clause_.text;
    switch (clause_.kind) {
      case Clause::Kind::kPrefix:
        return term.starts_with(text);
      case Clause::Kind::kSuffix:
        return term.ends_with(text);
      case Clause::Kind::kFuzzy:
        return fuzzy_.Matches(term, stop);
      case Clause::Kind::kWildcard:
        return stop.Spend(term.size() * text.size() / 4) && GlobMatch(text, term);
      default:  // Unlike string_view::find, memmem takes linear time.
        return memmem(term.data(), term.size(), text.data(), text.size()) != nullptr;
    }
  }

 private:
  const Clause& clause_;
  FuzzyWord fuzzy_;
};

bool HasWords(const Schema& schema, const Clause& clause) {
  if (clause.kind == Clause::Kind::kNot || clause.kind == Clause::Kind::kOptional) return false;
  if (clause.scored >= 0)
    return !clause.fields.empty() && schema.fields[clause.fields[0]].type == FieldType::kText;
  const auto has_words = [&schema](const Clause& child) { return HasWords(schema, child); };
  return clause.kind == Clause::Kind::kOr ? std::ranges::all_of(clause.children, has_words)
                                          : std::ranges::any_of(clause.children, has_words);
}

// Collects the words and the unions of words that `clause` intersects, including optional ones.
void FindWordOperands(const Schema& schema, const Clause& clause,
                      std::vector<const Clause*>* found) {
  if (clause.kind == Clause::Kind::kOr || clause.children.empty()) {
    if (HasWords(schema, clause)) found->push_back(&clause);
  } else if (clause.kind != Clause::Kind::kNot) {
    for (const Clause& child : clause.children) FindWordOperands(schema, child, found);
  }
}

// Both lists must be sorted. Returns 0 if one is empty.
double LeastDistance(std::span<const uint64_t> a, std::span<const uint64_t> b) {
  uint64_t least = a.empty() || b.empty() ? 0 : UINT64_MAX;
  for (; !a.empty() && !b.empty(); a = a.subspan(1)) {
    if (b[0] < a[0]) std::swap(a, b);
    least = std::min(least, b[0] - a[0]);
  }
  return static_cast<double>(least);
}

}  // namespace

bool MatchesWord(const Schema& schema, const Clause& clause, size_t field, std::string_view word,
                 StopCheck& stop) {
  if (clause.kind != Clause::Kind::kTerm) return TermPattern(clause).Matches(word, stop);
  if (clause.stem.empty() || schema.fields[field].no_stem) return word == clause.text;
  return word == clause.text || word == clause.stem ||
         (stop.Spend(256) && Stem(schema.language, word) == clause.stem);
}

Bitmap Matcher::Match(const Clause& clause) {
  // Each level of the query holds up to two bitmaps. After a refusal, no level descends further.
  WorkingMemory bitmaps(stop_);
  if (!bitmaps.Grow(segment_.size() / 4)) return Bitmap(segment_.size());
  if (clause.kind == Clause::Kind::kAnd) return Intersection(clause);
  if (clause.kind == Clause::Kind::kAll) return Bitmap::Full(segment_.size());
  Bitmap matches(segment_.size());
  if (SpendPass()) AddMatches(clause, &matches);
  return matches;
}

void Matcher::AddMatches(const Clause& clause, Bitmap* out) {
  using enum Clause::Kind;
  if (!stop_.Spend(32)) return;
  const auto add_all_but = [&](const Bitmap& excluded) {
    Bitmap rest = Bitmap::Full(segment_.size());
    rest.Subtract(excluded);
    out->Unite(rest);
    SpendPass();
  };
  switch (clause.kind) {
    case kNone:
      return;
    case kAll:
    case kOptional:
      *out = Bitmap::Full(segment_.size());
      SpendPass();
      return;
    case kAnd:
      return out->Unite(Intersection(clause));
    case kOr:
      for (const Clause& child : clause.children) AddMatches(child, out);
      return;
    case kNot:
      return add_all_but(Match(clause.children[0]));
    case kMissing:
      return add_all_but(segment_.field(clause.fields[0]).present);
    case kKeys:
      for (const Clause& key : clause.children) {
        if (const auto doc = segment_.Find(key.text); stop_.Spend(64) && doc) out->Add(*doc);
      }
      return;
    case kPhrase:
      return AddPhrase(clause, out);
    case kRange:
      return AddRange(clause, out);
    case kRadius:
      return AddRadius(clause, out);
    case kVectorRange: {
      Bitmap near = segment_.field(clause.fields[0]).present;
      Narrow(clause, &near);
      SpendPass();
      return out->Unite(near);
    }
    case kTerm:
    case kPrefix:
    case kSuffix:
    case kInfix:
    case kFuzzy:
    case kWildcard:
      for (const size_t field : clause.fields) {
        ForEachTerm(clause, field, [&](size_t term) { AddTerm(segment_.field(field), term, out); });
      }
  }
}

Bitmap Matcher::Intersection(const Clause& clause) {
  Bitmap matches = Match(clause.children[0]);
  for (size_t i = 1; i < clause.children.size() && SpendPass(); ++i) {
    Narrow(clause.children[i], &matches);
  }
  if (clause.kind == Clause::Kind::kAnd && (clause.slop || clause.in_order))
    NarrowByDistance(clause, &matches);
  return matches;
}

void Matcher::FindPlaces(const Clause& clause, const Bitmap& docs, size_t places_max,
                         std::set<std::pair<size_t, size_t>>* seen,
                         std::vector<WordPlace>* places) {
  if (!HasWords(schema_, clause)) return;
  for (const Clause& inner : clause.children) FindPlaces(inner, docs, places_max, seen, places);
  for (const size_t field : clause.fields) {
    const FieldIndex& index = segment_.field(field);
    ForEachTerm(clause, field, [&](size_t term) {
      if (places->size() > places_max || !seen->emplace(field, term).second ||
          !stop_.Spend(8 * index.postings[term].size()))
        return;
      index.ForEachPosting(term, [&](DocId doc, std::string_view positions) {
        if (!docs.Has(doc) || places->size() > places_max) return;
        constexpr size_t kPlaceBytes = 96;  // Includes the windows of AddNear.
        if (!places_memory_.GrowTo(kPlaceBytes *
                                   (places->size() + positions.size() + seen->size())))
          return;
        uint64_t position = 0;
        for (const char* at = positions.data(); at != positions.data() + positions.size();)
          places->emplace_back(doc, position += TakeTrustedVarint(&at));
      });
    });
  }
}

void Matcher::ForEachSpread(const Clause& query, const Bitmap& docs,
                            FunctionRef<void(DocId, double)> visit) {
  std::vector<const Clause*> operands;
  FindWordOperands(schema_, query, &operands);
  if (operands.size() == 1) {
    const Clause& only = *operands[0];
    operands.clear();
    for (const Clause& child : only.children) operands.push_back(&child);
  }
  if (operands.empty()) return;
  struct Trail {
    std::vector<uint64_t> positions;  // Those of the latest operand that the document has.
    double squares = 0;
  };
  ForEachPart(docs, [&](const Bitmap& part, size_t places_max) {
    std::map<DocId, Trail> trails;
    WorkingMemory memory(stop_);
    size_t kept = 0;
    for (const Clause* operand : operands) {
      std::vector<WordPlace> places;
      std::set<std::pair<size_t, size_t>> seen;
      FindPlaces(*operand, part, places_max, &seen, &places);
      kept += places.size();
      if (kept > places_max || !stop_.Spend(64 * places.size())) return false;
      std::ranges::sort(places);
      for (size_t i = 0; i < places.size() && memory.GrowTo(16 * kept + 96 * trails.size());) {
        const DocId doc = places[i].first;
        Trail& trail = trails[doc];
        const std::vector<uint64_t> earlier = std::exchange(trail.positions, {});
        for (; i < places.size() && places[i].first == doc; ++i)
          trail.positions.push_back(places[i].second);
        const double distance = LeastDistance(earlier, trail.positions);
        trail.squares += distance * distance;
        kept -= earlier.size();
      }
    }
    for (const auto& [doc, trail] : trails) visit(doc, std::sqrt(trail.squares));
    return true;
  });
}

void Matcher::NarrowByDistance(const Clause& all, Bitmap* docs) {
  const auto has_words = [this](const Clause& child) { return HasWords(schema_, child); };
  if (std::ranges::count_if(all.children, has_words) < 2) return;
  ForEachPart(
      std::exchange(*docs, Bitmap(segment_.size())),
      [&](const Bitmap& part, size_t places_max) { return AddNear(all, part, places_max, docs); });
}

// Halves the documents until their places are few enough to hold and to sort at once.
void Matcher::ForEachPart(const Bitmap& docs, FunctionRef<bool(const Bitmap&, size_t)> take) {
  constexpr size_t kPlacesMax = 500'000;
  WorkingMemory memory(stop_);
  if (!memory.Grow(2 * sizeof(DocId) * docs.Count())) return;
  std::vector<DocId> candidates;
  docs.ForEach([&candidates](DocId doc) {
    candidates.push_back(doc);
    return true;
  });
  size_t step = candidates.size();
  for (std::span<const DocId> rest = candidates; !rest.empty() && SpendPass();) {
    step = std::min(step, rest.size());
    Bitmap some(segment_.size());
    for (const DocId doc : rest.first(step)) some.Add(doc);
    if (take(some, step == 1 ? SIZE_MAX : kPlacesMax)) {
      rest = rest.subspan(step);
    } else {
      step /= 2;
    }
  }
}

// Takes one child at a time, so that the memory does not grow with their number. A window is a span
// of positions with a word of each child so far. Only the narrowest ones can lead to a match.
bool Matcher::AddNear(const Clause& all, const Bitmap& docs, size_t places_max, Bitmap* near) {
  struct Window {
    DocId doc;
    uint64_t first;
    uint64_t last;
    auto operator<=>(const Window&) const = default;
  };
  const auto has_words = [this](const Clause& child) { return HasWords(schema_, child); };
  const auto words = static_cast<uint64_t>(std::ranges::count_if(all.children, has_words));
  const uint64_t span_max = all.slop ? *all.slop + words - 1 : UINT64_MAX;
  std::optional<std::vector<Window>> windows;
  for (const Clause& child : all.children) {
    if (!has_words(child)) continue;
    std::vector<WordPlace> places;
    std::set<std::pair<size_t, size_t>> seen;
    FindPlaces(child, docs, places_max, &seen, &places);
    if (places.size() > places_max || !stop_.Spend(32 * places.size())) return false;
    std::ranges::sort(places);
    std::vector<Window> next;
    const auto keep = [&](const Window& window) {
      if (window.last - window.first <= span_max) next.push_back(window);
    };
    if (!windows) {
      for (const auto& [doc, position] : places) keep({doc, position, position});
      windows = std::move(next);
      continue;
    }
    for (const auto& [doc, first, last] : *windows) {
      const auto after =
          std::ranges::lower_bound(places, WordPlace(doc, all.in_order ? last + 1 : first));
      if (after != places.end() && after->first == doc)
        keep({doc, first, std::max(last, after->second)});
      if (!all.in_order && after != places.begin() && after[-1].first == doc)
        keep({doc, after[-1].second, last});
      if (next.size() / 2 > places_max || !stop_.Spend(64)) return false;
    }
    // Keep only the shortest window for each start position.
    std::ranges::sort(next);
    const auto repeated =
        std::ranges::unique(next, {}, [](const Window& w) { return std::pair(w.doc, w.first); });
    next.erase(repeated.begin(), repeated.end());
    windows = std::move(next);
  }
  for (const Window& window : windows.value_or(std::vector<Window>())) near->Add(window.doc);
  return true;
}

void Matcher::Narrow(const Clause& clause, Bitmap* docs) {
  const auto keep_if = [&](auto matches) {
    docs->ForEach([&](DocId doc) {
      if (!matches(doc)) docs->Remove(doc);
      return stop_.Spend(2);
    });
  };
  if (clause.kind == Clause::Kind::kVectorRange) {
    return keep_if([&](DocId doc) { return DistanceOf(clause, doc).has_value(); });
  }
  if (clause.kind == Clause::Kind::kNot) return docs->Subtract(Match(clause.children[0]));
  if (clause.kind == Clause::Kind::kRange) {
    // AddRange sets up to about quantile_step bits one by one, and a lookup costs as much as eight.
    // The step is 0 if a document has several numbers.
    const FieldIndex& index = segment_.field(clause.fields[0]);
    const auto [begin, end] = EntriesBetween(index, clause.min, clause.max);
    if (8 * docs->Count() < std::min(end - begin, index.quantile_step)) {
      return keep_if([&](DocId doc) {
        return index.sort_numbers[doc] >= clause.min && index.sort_numbers[doc] <= clause.max;
      });
    }
  }
  docs->Intersect(Match(clause));
}

void Matcher::ForEachTerm(const Clause& clause, size_t field, FunctionRef<void(size_t)> visit) {
  using enum Clause::Kind;
  const FieldIndex& index = segment_.field(field);
  const std::string& text = clause.text;
  if (!stop_.Spend(64 + text.size())) return;
  if (clause.kind == kTerm) {
    const std::optional<size_t> term = index.terms.Find(text);
    if (clause.stem.empty() || schema_.fields[field].no_stem) {
      if (term) visit(*term);
      return;
    }
    // The word itself is the stem, or else in the table of stems, unless LANGUAGE has made its
    // stem.
    if (term && text != clause.stem && Stem(schema_.language, text) != clause.stem) visit(*term);
    if (const std::optional<size_t> stem = index.terms.Find(clause.stem)) visit(*stem);
    for (size_t i = index.stems.LowerBound(clause.stem);
         i < index.stems.size() && index.stems[i] == clause.stem; ++i) {
      visit(index.stem_terms[i]);
    }
    return;
  }

  TermPattern pattern(clause);
  for (size_t i = clause.kind == kPrefix ? index.terms.LowerBound(text) : 0;
       i < index.terms.size() && stop_.Spend(4 + index.terms[i].size() / 8); ++i) {
    if (pattern.Matches(index.terms[i], stop_)) {
      visit(i);
    } else if (clause.kind == kPrefix) {
      return;
    }
  }
}

void Matcher::AddTerm(const FieldIndex& index, size_t term, Bitmap* out) {
  if (const auto found = index.frequent.find(term); found != index.frequent.end()) {
    if (SpendPass()) out->Unite(found->second);
  } else if (stop_.Spend(index.postings[term].size())) {
    index.ForEachPosting(term, [&](DocId doc, std::string_view) { out->Add(doc); });
  }
}

void Matcher::AddPhrase(const Clause& phrase, Bitmap* out) {
  const Bitmap candidates = Intersection(phrase);
  for (const size_t field : phrase.children[0].fields) {
    const FieldIndex& index = segment_.field(field);
    // The places at which the words so far begin, each as a document and a position.
    std::vector<std::pair<DocId, uint32_t>> starts;
    for (uint32_t word = 0; word < phrase.children.size() && (word == 0 || !starts.empty());
         ++word) {
      const auto earlier = std::exchange(starts, {});
      const std::optional<size_t> term = index.terms.Find(phrase.children[word].text);
      if (!term || !stop_.Spend(64 + 2 * index.postings[*term].size())) break;
      auto next = earlier.begin();
      index.ForEachPosting(*term, [&](DocId doc, std::string_view positions) {
        if (!candidates.Has(doc) ||
            !places_memory_.GrowTo(3 * sizeof(starts[0]) * (starts.size() + positions.size())))
          return;
        uint32_t position = 0;
        for (const char* at = positions.data(); at != positions.data() + positions.size();) {
          position += TakeTrustedVarint(&at);
          if (position < word) continue;
          const std::pair start(doc, position - word);
          while (next != earlier.end() && *next < start) ++next;
          if (word == 0 || (next != earlier.end() && *next == start)) starts.push_back(start);
        }
      });
    }
    for (const auto& start : starts) out->Add(start.first);
  }
}

void Matcher::AddRange(const Clause& range, Bitmap* out) {
  const FieldIndex& index = segment_.field(range.fields[0]);
  const auto add_entries = [&](size_t begin, size_t end) {
    if (!stop_.Spend(end - begin)) return;
    for (size_t i = begin; i < end; ++i) out->Add(index.entry_docs[i]);
  };
  const auto [begin, end] = EntriesBetween(index, range.min, range.max);
  const size_t step = index.quantile_step;
  if (index.quantiles.empty() || (begin + step - 1) / step >= end / step) {
    return add_entries(begin, end);
  }
  const size_t first = (begin + step - 1) / step;
  Bitmap middle = index.quantiles[end / step];
  middle.Subtract(index.quantiles[first]);
  out->Unite(middle);
  SpendPass();
  add_entries(begin, first * step);
  add_entries(end / step * step, end);
}

void Matcher::AddRadius(const Clause& circle, Bitmap* out) {
  constexpr double kRadian = std::numbers::pi / 180;
  const auto haversine = [](double degrees) {
    const double sine = std::sin(degrees * kRadian / 2);
    return sine * sine;
  };
  const FieldIndex& index = segment_.field(circle.fields[0]);
  const double reach = std::min(circle.radius / kEarthRadiusM / kRadian, 180.0);  // In degrees.
  const double limit = haversine(reach);
  const double cosine = std::cos(circle.latitude * kRadian);
  const auto [begin, end] = EntriesBetween(index, circle.latitude - reach, circle.latitude + reach);
  for (size_t i = begin; i < end && stop_.Spend(16); ++i) {
    const double angle = haversine(index.numbers[i] - circle.latitude) +
                         cosine * std::cos(index.numbers[i] * kRadian) *
                             haversine(index.longitudes[i] - circle.longitude);
    if (std::min(angle, 1.0) <= limit) out->Add(index.entry_docs[i]);
  }
}

std::optional<float> Matcher::DistanceOf(const Clause& range, DocId doc) {
  const FieldIndex& index = segment_.field(range.fields[0]);
  const Metric metric = schema_.fields[range.fields[0]].vector.metric;
  const std::vector<DocId>& docs = index.entry_docs;
  // Usually each document has exactly one vector.
  const bool is_aligned =
      doc < docs.size() && docs[doc] == doc && (doc == 0 || docs[doc - 1] != doc);
  size_t entry =
      is_aligned ? doc : static_cast<size_t>(std::ranges::lower_bound(docs, doc) - docs.begin());
  std::optional<float> nearest;
  for (; entry < docs.size() && docs[entry] == doc; ++entry) {
    stop_.Spend(8 + index.dimensions / 8);
    const float distance =
        Distance(metric, range.vector.data(), index.VectorAt(entry).data(), index.dimensions);
    if (distance <= range.radius && (!nearest || distance < *nearest)) nearest = distance;
  }
  return nearest;
}

}  // namespace kiwi::search
