// Build and Merge each fill the primary members of every FieldIndex, and then share Finish, which
// derives the others. Once `stop` has fired, all steps return early and leave garbage.
#include "search/index/segment.h"

#include <algorithm>
#include <cmath>
#include <compare>
#include <cstddef>
#include <cstdint>
#include <cstring>
#include <limits>
#include <memory>
#include <numeric>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <tuple>
#include <utility>
#include <vector>

#include "base/coding.h"
#include "base/hash.h"
#include "base/random.h"
#include "base/text.h"
#include "search/language/query.h"
#include "search/language/text.h"

namespace kiwi::search {
namespace {

constexpr DocId kDropped = UINT32_MAX;
constexpr size_t kAcceleratedDocsMin = 1'024;  // Smaller segments get no additional bitmaps.
constexpr size_t kQuantiles = 16;
// As in Redis, the texts of a JSON array lie this many positions apart.
constexpr uint32_t kValueDistance = 100;

template <typename T>
size_t ShrinkVector(std::vector<T>& values) {
  values.shrink_to_fit();
  return values.capacity() * sizeof(T);
}

// Numbers strings in the order in which they first appear.
class Interner {
 public:
  uint32_t Intern(std::string_view text) {
    if (2 * strings_.size() >= table_.size()) {
      table_.assign(std::max<size_t>(16, 4 * table_.size()), kFree);
      for (uint32_t id = 0; id < strings_.size(); ++id) PlaceOf(strings_[id]) = id;
    }
    uint32_t& id = PlaceOf(text);
    if (id == kFree) {
      id = static_cast<uint32_t>(strings_.size());
      strings_.Add(text);
    }
    return id;
  }

  // Appends the strings to *sorted in ascending order, and returns the position of each number.
  std::vector<uint32_t> Sort(Strings* sorted) const {
    std::vector<uint32_t> order(strings_.size());
    std::iota(order.begin(), order.end(), 0);
    std::ranges::sort(order, {}, [&](uint32_t id) { return strings_[id]; });
    std::vector<uint32_t> ranks(order.size());
    for (const uint32_t id : order) {
      ranks[id] = static_cast<uint32_t>(sorted->size());
      sorted->Add(strings_[id]);
    }
    return ranks;
  }

 private:
  static constexpr uint32_t kFree = UINT32_MAX;

  uint32_t& PlaceOf(std::string_view text) {
    static const uint64_t seed = EntropySeed();  // Clients cannot choose words that collide.
    for (size_t at = Hash64(text, seed);; ++at) {
      uint32_t& id = table_[at & (table_.size() - 1)];
      if (id == kFree || strings_[id] == text) return id;
    }
  }

  Strings strings_;
  std::vector<uint32_t> table_;
};

// Writes the lists of FieldIndex::postings, one after the other.
class PostingWriter {
 public:
  explicit PostingWriter(FieldIndex* index) : index_(*index) {}

  void Add(DocId doc, std::string_view positions) {
    PutVarint(&list_, doc - std::exchange(previous_, doc));
    if (index_.has_positions) PutLengthPrefixed(&list_, positions);
    ++index_.posting_count;
  }
  void EndList() {
    index_.postings.Add(list_);
    list_.clear();
    previous_ = 0;
  }

 private:
  FieldIndex& index_;
  std::string list_;
  DocId previous_ = 0;
};

struct NumberEntry {
  bool operator<(const NumberEntry& other) const {
    return std::tie(number, doc) < std::tie(other.number, other.doc);
  }

  double number;
  double longitude;
  DocId doc;
};

void StoreNumbers(const Field& field, std::span<const NumberEntry> sorted, FieldIndex* index) {
  for (const NumberEntry& entry : sorted) {
    index->entry_docs.push_back(entry.doc);
    index->numbers.push_back(entry.number);
    if (field.type == FieldType::kGeo) index->longitudes.push_back(entry.longitude);
  }
}

FieldIndex EmptyFieldIndex(const Field& field, size_t docs) {
  FieldIndex index;
  index.present = Bitmap(docs);
  index.has_positions = field.type == FieldType::kText;
  index.dimensions = field.vector.dimensions;
  if (field.type == FieldType::kTag || field.type == FieldType::kText ||
      (field.type == FieldType::kGeo && field.sortable)) {
    index.sort_ranks.assign(docs, FieldIndex::kNoRank);
  } else if (field.type == FieldType::kNumeric) {
    index.sort_numbers.assign(docs, std::numeric_limits<double>::quiet_NaN());
  }
  return index;
}

// Analyses the values of one field, which must be added in the order of their documents.
class FieldBuilder {
 public:
  FieldBuilder(const Schema& schema, const Field& field, size_t docs, StopCheck& stop)
      : schema_(schema), field_(field), stop_(stop), index_(EmptyFieldIndex(field, docs)) {}

  // Returns the number of words that it has indexed. Advances *position, which is that of the
  // document's next word.
  uint32_t Add(DocId doc, std::string_view value, uint32_t* position) {
    const bool is_first = !index_.present.Has(doc);
    index_.present.Add(doc);
    if (!stop_.Spend(32 + value.size())) return 0;
    if (field_.type == FieldType::kVector) {
      AddVector(doc, value);
    } else if (field_.type == FieldType::kNumeric || field_.type == FieldType::kGeo) {
      double numbers[2] = {};
      std::memcpy(numbers, value.data(), std::min(value.size(), sizeof numbers));
      if (!field_.no_index) numbers_.push_back({numbers[0], numbers[1], doc});
      if (is_first && value.size() > sizeof numbers) AddSortKey(doc, value.substr(sizeof numbers));
      if (is_first && field_.type == FieldType::kNumeric) index_.sort_numbers[doc] = numbers[0];
    } else {
      if (is_first) AddSortKey(doc, value);
      if (field_.no_index) return 0;
      if (field_.type == FieldType::kText) {
        position_ = *position + (is_first ? 0 : kValueDistance - 1);
        const uint32_t words = AddWords(doc, value);
        *position = position_;
        return words;
      }
      AddTags(doc, value);
    }
    return 0;
  }

  void AddOriginal(DocId doc, std::string_view text) { index_.AddOriginal(doc, text); }

  FieldIndex Build() && {
    std::sort(numbers_.begin(), numbers_.end());
    StoreNumbers(field_, numbers_, &index_);
    const std::vector<uint32_t> ranks = sort_keys_.Sort(&index_.sort_keys);
    for (uint32_t& rank : index_.sort_ranks) {
      if (rank != FieldIndex::kNoRank) rank = ranks[rank];
    }
    WritePostings();
    return std::move(index_);
  }

 private:
  struct Occurrence {
    uint32_t term;
    DocId doc;
    uint32_t position;
  };

  void AddVector(DocId doc, std::string_view value) {
    index_.entry_docs.push_back(doc);
    index_.floats.resize(index_.floats.size() + index_.dimensions);
    const std::span<float> vector = std::span(index_.floats).last(index_.dimensions);
    std::memcpy(vector.data(), value.data(), value.size());
    if (field_.vector.metric == Metric::kCosine) Normalize(vector);
  }

  void AddSortKey(DocId doc, std::string_view value) {
    scratch_ = HasCutSortKeys(field_) ? value.substr(0, kTextSortKeyBytes) : value;
    if (schema_.SortsInLowerCase(field_)) ToLowerCase(&scratch_);
    index_.sort_ranks[doc] = sort_keys_.Intern(scratch_);
  }

  void AddTerm(DocId doc, std::string_view term) {
    if (term.empty() && !field_.index_empty) return;
    occurrences_.push_back({terms_.Intern(term), doc, position_++});
  }

  uint32_t AddWords(DocId doc, std::string_view text) {
    const uint32_t first = position_;
    if (text.empty()) AddTerm(doc, text);
    ForEachWord(text, [&](std::string_view word) {
      if (!schema_.IsStopword(word)) AddTerm(doc, word);
      return stop_.Spend(32);
    });
    return position_ - first;
  }

  void AddTags(DocId doc, std::string_view text) {
    const bool splits = field_.separator != '\0';
    for (size_t begin = 0; begin <= text.size() && stop_.Spend(32);) {
      const size_t end =
          splits ? std::min(text.find(field_.separator, begin), text.size()) : text.size();
      scratch_ = splits ? TrimSpaces(text.substr(begin, end - begin)) : text;
      if (!field_.case_sensitive) ToLowerCase(&scratch_);
      AddTerm(doc, scratch_);
      begin = end + 1;
    }
  }

  void WritePostings() {
    // A counting sort by term keeps the order of documents and positions.
    const std::vector<uint32_t> ranks = terms_.Sort(&index_.terms);
    std::vector<size_t> ends(ranks.size());
    for (const Occurrence& occurrence : occurrences_) ++ends[ranks[occurrence.term]];
    std::exclusive_scan(ends.begin(), ends.end(), ends.begin(), size_t{0});
    std::vector<Occurrence> sorted(occurrences_.size());
    for (const Occurrence& occurrence : occurrences_) {
      sorted[ends[ranks[occurrence.term]]++] = occurrence;
    }

    PostingWriter writer(&index_);
    size_t at = 0;
    for (const size_t end : ends) {
      if (!stop_.Spend(8 * (end - at))) return;
      while (at < end) {
        const DocId doc = sorted[at].doc;
        scratch_.clear();
        for (uint32_t previous = 0; at < end && sorted[at].doc == doc; ++at) {
          PutVarint(&scratch_, sorted[at].position - std::exchange(previous, sorted[at].position));
        }
        writer.Add(doc, scratch_);
      }
      writer.EndList();
    }
  }

  const Schema& schema_;
  const Field& field_;
  StopCheck& stop_;
  FieldIndex index_;
  Interner terms_;
  Interner sort_keys_;
  std::vector<Occurrence> occurrences_;
  std::vector<NumberEntry> numbers_;
  uint32_t position_ = 0;
  std::string scratch_;
};

// An item of one of the segments that are merged.
struct PartItem {
  uint32_t part;
  uint32_t item;
};

// Visits the distinct strings of sorted lists in ascending order, with their places in the lists.
template <typename Visit>
void MergeStrings(std::span<const Strings* const> lists, StopCheck& stop, Visit visit) {
  const auto text_of = [&](PartItem place) { return (*lists[place.part])[place.item]; };
  const auto is_later = [&](PartItem a, PartItem b) { return text_of(a) > text_of(b); };
  std::vector<PartItem> heap;
  const auto push = [&](PartItem place) {
    if (place.item == lists[place.part]->size()) return;
    heap.push_back(place);
    std::ranges::push_heap(heap, is_later);
  };
  for (uint32_t part = 0; part < lists.size(); ++part) push({part, 0});
  std::vector<PartItem> places;
  while (!heap.empty() && stop.Spend(32)) {
    const std::string_view text = text_of(heap[0]);
    places.clear();
    while (!heap.empty() && text_of(heap[0]) == text) {
      std::ranges::pop_heap(heap, is_later);
      places.push_back(heap.back());
      heap.pop_back();
      push({places.back().part, places.back().item + 1});
    }
    visit(text, places);
  }
}

// Merges one field of several segments. New numbers keep the order of each part's documents, so
// every list of a part is still sorted after it has been renumbered.
class FieldMerger {
 public:
  // `origins` has the source of each new document, and `new_docs` is its inverse.
  FieldMerger(const Field& field, std::vector<const FieldIndex*> parts,
              std::span<const PartItem> origins, std::span<const std::vector<DocId>> new_docs,
              StopCheck& stop)
      : field_(field),
        parts_(std::move(parts)),
        origins_(origins),
        new_docs_(new_docs),
        stop_(stop),
        index_(EmptyFieldIndex(field, origins.size())) {}

  FieldIndex Merge() && {
    for (DocId doc = 0; doc < origins_.size(); ++doc) {
      const auto [part, old] = origins_[doc];
      if (parts_[part]->present.Has(old)) index_.present.Add(doc);
      if (!index_.sort_numbers.empty()) index_.sort_numbers[doc] = parts_[part]->sort_numbers[old];
      if (const auto original = parts_[part]->FindOriginal(old)) index_.AddOriginal(doc, *original);
    }
    if (field_.type == FieldType::kVector) {
      MergeVectors();
    } else if (field_.type == FieldType::kNumeric || field_.type == FieldType::kGeo) {
      MergeNumbers();
    } else {
      MergeTerms();
    }
    if (!index_.sort_ranks.empty()) MergeSortKeys();
    return std::move(index_);
  }

 private:
  std::vector<const Strings*> ListsOf(Strings FieldIndex::* member) const {
    std::vector<const Strings*> lists;
    lists.reserve(parts_.size());
    for (const FieldIndex* part : parts_) lists.push_back(&(part->*member));
    return lists;
  }

  void MergeTerms() {
    using Posting = std::pair<DocId, std::string_view>;
    std::vector<Posting> postings;
    PostingWriter writer(&index_);
    const auto merge = [&](std::string_view term, std::span<const PartItem> places) {
      postings.clear();
      for (const PartItem place : places) {
        const auto before = std::ssize(postings);
        parts_[place.part]->ForEachPosting(place.item, [&](DocId old, std::string_view positions) {
          const DocId doc = new_docs_[place.part][old];
          if (doc != kDropped) postings.emplace_back(doc, positions);
        });
        std::ranges::inplace_merge(postings, postings.begin() + before, {}, &Posting::first);
        if (!stop_.Spend(postings.size())) return;
      }
      if (postings.empty()) return;
      index_.terms.Add(term);
      for (const auto& [doc, positions] : postings) writer.Add(doc, positions);
      writer.EndList();
    };
    MergeStrings(ListsOf(&FieldIndex::terms), stop_, merge);
  }

  void MergeSortKeys() {
    // An entry is kNoRank unless a live document uses the key.
    std::vector<std::vector<uint32_t>> new_ranks;
    new_ranks.reserve(parts_.size());
    for (const FieldIndex* part : parts_) {
      new_ranks.emplace_back(part->sort_keys.size(), FieldIndex::kNoRank);
    }
    for (const auto [part, old] : origins_) {
      if (parts_[part]->present.Has(old)) new_ranks[part][parts_[part]->sort_ranks[old]] = 0;
    }
    const auto merge = [&](std::string_view key, std::span<const PartItem> places) {
      bool is_used = false;
      for (const auto [part, rank] : places) {
        is_used |= new_ranks[part][rank] != FieldIndex::kNoRank;
        new_ranks[part][rank] = static_cast<uint32_t>(index_.sort_keys.size());
      }
      if (is_used) index_.sort_keys.Add(key);
    };
    MergeStrings(ListsOf(&FieldIndex::sort_keys), stop_, merge);
    index_.present.ForEach([&](DocId doc) {
      const auto [part, old] = origins_[doc];
      index_.sort_ranks[doc] = new_ranks[part][parts_[part]->sort_ranks[old]];
      return true;
    });
  }

  void MergeNumbers() {
    std::vector<NumberEntry> entries;
    for (size_t part = 0; part < parts_.size() && stop_.Spend(entries.size()); ++part) {
      const FieldIndex& old = *parts_[part];
      const auto before = std::ssize(entries);
      for (size_t i = 0; i < old.numbers.size(); ++i) {
        const DocId doc = new_docs_[part][old.entry_docs[i]];
        if (doc == kDropped) continue;
        entries.push_back({old.numbers[i], old.longitudes.empty() ? 0 : old.longitudes[i], doc});
      }
      std::inplace_merge(entries.begin(), entries.begin() + before, entries.end());
    }
    StoreNumbers(field_, entries, &index_);
  }

  void MergeVectors() {
    std::vector<PartItem> entries;
    for (DocId doc = 0; doc < origins_.size(); ++doc) {
      const auto [part, old] = origins_[doc];
      const std::vector<DocId>& docs = parts_[part]->entry_docs;
      for (auto at = std::ranges::lower_bound(docs, old); at != docs.end() && *at == old; ++at) {
        entries.push_back({part, static_cast<uint32_t>(at - docs.begin())});
        index_.entry_docs.push_back(doc);
      }
    }
    index_.floats.reserve(entries.size() * index_.dimensions);
    for (const auto [part, entry] : entries) {
      if (!stop_.Spend(index_.dimensions)) return;
      const std::span<const float> vector = parts_[part]->VectorAt(entry);
      index_.floats.insert(index_.floats.end(), vector.begin(), vector.end());
    }
  }

  const Field& field_;
  const std::vector<const FieldIndex*> parts_;
  const std::span<const PartItem> origins_;
  const std::span<const std::vector<DocId>> new_docs_;
  StopCheck& stop_;
  FieldIndex index_;
};

// Returns Segment::top_frequency of each document. A word may occur in several fields.
std::vector<float> FindTopFrequencies(const Schema& schema, std::span<const FieldIndex> fields,
                                      size_t docs, StopCheck& stop) {
  const Strings none = {};
  std::vector<const Strings*> terms;
  terms.reserve(fields.size());
  for (const FieldIndex& index : fields)
    terms.push_back(index.has_positions ? &index.terms : &none);
  std::vector<float> top(docs);
  std::vector<std::pair<size_t, double>> latest(docs);  // A word's number and its frequency.
  size_t word = 0;
  MergeStrings(terms, stop, [&](std::string_view, std::span<const PartItem> places) {
    ++word;
    for (const PartItem place : places) {
      const double weight = schema.fields[place.part].weight;
      fields[place.part].ForEachPosting(place.item, [&](DocId doc, std::string_view positions) {
        if (latest[doc].first != word) latest[doc] = {word, 0.0};
        latest[doc].second += weight * static_cast<double>(CountPositions(positions));
        top[doc] = std::max(top[doc], static_cast<float>(latest[doc].second));
      });
    }
  });
  return top;
}

void DeriveStems(const std::string& language, FieldIndex* index, StopCheck& stop) {
  Strings stems;
  std::vector<std::pair<uint32_t, uint32_t>> order;  // Positions in `stems` and in the terms.
  for (uint32_t term = 0; term < index->terms.size() && stop.Spend(256); ++term) {
    const std::string_view stem = Stem(language, index->terms[term]);
    if (stem == index->terms[term]) continue;
    order.emplace_back(stems.size(), term);
    stems.Add(stem);
  }
  std::ranges::stable_sort(order, {}, [&](const auto& pair) { return stems[pair.first]; });
  for (const auto& [stem, term] : order) {
    index->stems.Add(stems[stem]);
    index->stem_terms.push_back(term);
  }
}

// Adds the bitmaps that speed up clauses with many matches.
void DeriveBitmaps(size_t docs, FieldIndex* index, StopCheck& stop) {
  for (size_t term = 0; term < index->postings.size(); ++term) {
    const size_t bytes = index->postings[term].size();
    if (bytes < docs / 32) continue;  // The bitmap would be more than four times as large.
    if (!stop.Spend(bytes)) return;
    Bitmap& bitmap = index->frequent[term] = Bitmap(docs);
    index->ForEachPosting(term, [&](DocId doc, std::string_view) { bitmap.Add(doc); });
  }
  const size_t entries = index->numbers.size();
  if (index->sort_numbers.empty() || entries < docs / 2 || entries != index->present.Count())
    return;
  index->quantile_step = entries / kQuantiles;
  Bitmap below(docs);
  for (size_t i = 0; i <= entries; ++i) {
    if (i % index->quantile_step == 0) index->quantiles.push_back(below);
    if (i < entries) below.Add(index->entry_docs[i]);
  }
}

// Frees the spare capacity, and returns the bytes that remain allocated.
size_t ShrinkFieldIndex(FieldIndex& index) {
  constexpr size_t kMapNodeBytes = 64;
  const size_t bitmap_bytes = index.present.memory_bytes();
  return bitmap_bytes * (1 + index.quantiles.size()) + ShrinkVector(index.quantiles) +
         (bitmap_bytes + kMapNodeBytes) * index.frequent.size() + index.terms.Shrink() +
         index.postings.Shrink() + index.stems.Shrink() + ShrinkVector(index.stem_terms) +
         index.sort_keys.Shrink() + ShrinkVector(index.sort_ranks) +
         ShrinkVector(index.entry_docs) + ShrinkVector(index.numbers) +
         ShrinkVector(index.longitudes) + ShrinkVector(index.sort_numbers) +
         ShrinkVector(index.floats) + ShrinkVector(index.original_docs) + index.originals.Shrink();
}

// Estimates the peak of the memory that the FieldBuilders take for the values of one document.
class BuildEstimator {
 public:
  explicit BuildEstimator(size_t bytes) : recent_(bytes < kLargeBytes ? 0 : bytes / 32) {}

  size_t BytesOf(const Field& field, size_t position, std::string_view value) {
    const bool is_text = field.type == FieldType::kText;
    if (!is_text && field.type != FieldType::kTag) return kEntryBytes + 2 * value.size();
    // Most fields keep the whole value as their sort key.
    size_t bytes = kRepetitionBytes + (HasCutSortKeys(field) ? 0 : 3 * value.size());
    const auto in_term = [&](char c) {
      return is_text ? IsWordByte(c) || c == '\\' : c != field.separator || c == '\0';
    };
    for (size_t begin = 0, end = 0; begin < value.size(); begin = ++end) {
      while (end < value.size() && in_term(value[end]))
        end += is_text && value[end] == '\\' ? 2 : 1;
      const std::string_view term = value.substr(begin, end - begin);
      if (is_text && term.empty()) continue;
      bytes += Repeats(position, term) ? kRepetitionBytes
                                       : kEntryBytes + (is_text ? 4 : 3) * term.size();
    }
    return bytes;
  }

 private:
  static constexpr size_t kEntryBytes = 96;  // For a term with one occurrence, or for a number.
  static constexpr size_t kRepetitionBytes = 32;
  static constexpr size_t kLargeBytes = 64 << 10;  // Smaller documents are not worth the hashing.

  // May miss a repetition, which only raises the estimate.
  bool Repeats(size_t position, std::string_view term) {
    if (recent_.empty()) return false;
    static const uint64_t seed = EntropySeed();
    const uint64_t hash = Hash64(term, seed) + position;
    return std::exchange(recent_[hash % recent_.size()], hash) == hash;
  }

  std::vector<uint64_t> recent_;  // A direct-mapped cache of the terms' hashes.
};

}  // namespace

size_t Strings::LowerBound(std::string_view text) const {
  const auto is_less = [&](const size_t& end) {
    return (*this)[static_cast<size_t>(&end - ends_.data())] < text;
  };
  return static_cast<size_t>(std::ranges::partition_point(ends_, is_less) - ends_.begin());
}

std::optional<size_t> Strings::Find(std::string_view text) const {
  const size_t at = LowerBound(text);
  return at < size() && (*this)[at] == text ? std::optional(at) : std::nullopt;
}

size_t Strings::Shrink() {
  bytes_.shrink_to_fit();
  return bytes_.size() + ShrinkVector(ends_);
}

std::optional<std::string_view> FieldIndex::FindOriginal(DocId doc) const {
  const auto found = std::ranges::lower_bound(original_docs, doc);
  if (found == original_docs.end() || *found != doc) return std::nullopt;
  return originals[static_cast<size_t>(found - original_docs.begin())];
}

void FieldIndex::AddOriginal(DocId doc, std::string_view text) {
  original_docs.push_back(doc);
  originals.Add(text);
}

Result<std::shared_ptr<const Segment>> Segment::Build(const Schema& schema,
                                                      std::span<const Document> documents,
                                                      StopCheck& stop) {
  std::vector<const Document*> sorted;
  sorted.reserve(documents.size());
  for (const Document& document : documents) sorted.push_back(&document);
  std::ranges::sort(sorted, {}, &Document::key);
  std::vector<FieldBuilder> builders;
  builders.reserve(schema.fields.size());
  for (const Field& field : schema.fields)
    builders.emplace_back(schema, field, sorted.size(), stop);

  Segment segment;
  std::vector<Due> dues;
  for (DocId doc = 0; doc < sorted.size(); ++doc) {
    uint32_t words = 0;
    uint32_t position = 0;
    sorted[doc]->ForEachValue([&](size_t field, std::string_view value) {
      words += builders[field].Add(doc, value, &position);
    });
    sorted[doc]->ForEachOriginal(
        [&](size_t field, std::string_view text) { builders[field].AddOriginal(doc, text); });
    KIWI_RETURN_IF_ERROR(stop.status());
    segment.AddDocument(sorted[doc]->key, sorted[doc]->slot, sorted[doc]->digest(), words);
    dues.push_back(sorted[doc]->due);
  }
  for (FieldBuilder& builder : builders) {
    segment.fields_.push_back(std::move(builder).Build());
    KIWI_RETURN_IF_ERROR(stop.status());
  }
  segment.top_frequencies_ = FindTopFrequencies(schema, segment.fields_, sorted.size(), stop);
  return std::move(segment).Finish(schema, std::move(dues), stop);
}

size_t Segment::BuildBytes(const Schema& schema, std::span<const Document> documents) {
  size_t bytes = schema.fields.size() * (sizeof(FieldBuilder) + 2 * sizeof(FieldIndex) +
                                         documents.size() * sizeof(double));
  for (const Document& document : documents) {
    bytes += sizeof(Document) + 2 * document.key.size();
    BuildEstimator estimator(document.values.size());
    document.ForEachOriginal([&](size_t, std::string_view text) { bytes += 32 + 3 * text.size(); });
    document.ForEachValue([&](size_t field, std::string_view value) {
      bytes += estimator.BytesOf(schema.fields[field], field, value);
    });
  }
  return bytes;
}

Result<std::shared_ptr<const Segment>> Segment::Merge(const Schema& schema,
                                                      std::span<const SegmentView> parts,
                                                      StopCheck& stop) {
  std::vector<const Strings*> keys;
  std::vector<std::vector<DocId>> new_docs;
  for (const SegmentView& part : parts) {
    keys.push_back(&part.segment->keys_);
    new_docs.emplace_back(part.segment->size(), kDropped);
  }
  Segment segment;
  std::vector<Due> dues;
  std::vector<PartItem> origins;
  MergeStrings(keys, stop, [&](std::string_view key, std::span<const PartItem> places) {
    for (const auto [part, doc] : places) {
      if (parts[part].dead != nullptr && parts[part].dead->Has(doc)) continue;
      const Segment& old = *parts[part].segment;
      new_docs[part][doc] = static_cast<DocId>(origins.size());
      origins.push_back({part, doc});
      segment.AddDocument(key, old.slot(doc), old.digest(doc), old.words(doc));
      segment.top_frequencies_.push_back(old.top_frequency(doc));
      dues.push_back(
          (parts[part].expiries != nullptr ? *parts[part].expiries : old.expiries_).Of(doc));
    }
  });
  for (size_t i = 0; i < schema.fields.size(); ++i) {
    KIWI_RETURN_IF_ERROR(stop.status());
    std::vector<const FieldIndex*> fields;
    fields.reserve(parts.size());
    for (const SegmentView& part : parts) fields.push_back(&part.segment->field(i));
    segment.fields_.push_back(
        FieldMerger(schema.fields[i], std::move(fields), origins, new_docs, stop).Merge());
  }
  KIWI_RETURN_IF_ERROR(stop.status());
  return std::move(segment).Finish(schema, std::move(dues), stop);
}

void Segment::AddDocument(std::string_view key, uint16_t slot, const Digest& digest,
                          uint32_t words) {
  keys_.Add(key);
  slots_.push_back(slot);
  digests_.push_back(digest);
  words_.push_back(words);
  total_words_ += words;
}

Result<std::shared_ptr<const Segment>> Segment::Finish(const Schema& schema, std::vector<Due> dues,
                                                       StopCheck& stop) && {
  expiries_ = Expiries(std::move(dues));
  if (total_words_ == 0) words_.clear();
  top_frequencies_.resize(words_.size());
  memory_bytes_ = sizeof(Segment) + keys_.Shrink() + ShrinkVector(slots_) + ShrinkVector(digests_) +
                  expiries_.memory_bytes() + ShrinkVector(words_) + ShrinkVector(top_frequencies_) +
                  ShrinkVector(fields_);
  for (size_t i = 0; i < fields_.size(); ++i) {
    const Field& field = schema.fields[i];
    FieldIndex& index = fields_[i];
    if (field.type == FieldType::kText && !field.no_stem)
      DeriveStems(schema.language, &index, stop);
    if (size() >= kAcceleratedDocsMin) DeriveBitmaps(size(), &index, stop);
    KIWI_RETURN_IF_ERROR(stop.status());
    memory_bytes_ += ShrinkFieldIndex(index);
    term_count_ += index.terms.size();
    record_count_ += index.posting_count + index.entry_docs.size();
  }
  return std::make_shared<const Segment>(std::move(*this));
}

std::optional<DocId> Segment::Find(std::string_view key) const { return keys_.Find(key); }

}  // namespace kiwi::search
