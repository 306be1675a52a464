#include "search/aggregate/rows.h"

#include <algorithm>
#include <array>
#include <cmath>
#include <map>
#include <optional>
#include <string_view>
#include <unordered_map>
#include <utility>
#include <vector>

#include "search/index/matcher.h"
#include "search/language/text.h"

namespace kiwi::search {
namespace {

// Fills one row after the other.
class RowLoader {
 public:
  RowLoader(const Plan& plan, Execution* execution)
      : plan_(plan),
        execution_(*execution),
        on_json_(plan.searches[0].schema->on_json),
        row_(plan.loaded.size()) {
    for (size_t i = 0; i < plan.loaded.size(); ++i) {
      if (plan.loaded[i].source == Column::Source::kRest) {
        rest_ = i;
      } else {
        by_name_[plan.loaded[i].name] = i;
      }
    }
  }

  // `segment` may be null unless a column needs it. `distance_of` takes Column::position.
  Status Add(std::string_view key, double score, auto distance_of, const Segment* segment,
             DocId doc, const Content& content) {
    size_t bytes = 0;  // Any number of columns may name one large field.
    for (size_t i = 0; i < row_.size(); ++i) {
      const Column& column = plan_.loaded[i];
      if (column.source == Column::Source::kKey) {
        row_[i].SetText(key);
      } else if (column.source == Column::Source::kScore) {
        row_[i] = Value(score);
      } else if (column.source == Column::Source::kDistance) {
        const auto distance = distance_of(column.position);
        row_[i] = distance ? Value(*distance) : Value();
      } else if (column.source == Column::Source::kIndex && segment != nullptr) {
        ReadIndex(column, segment->field(column.position), doc, &row_[i]);
      } else {
        row_[i] = i == rest_ ? Value(Value::List()) : Value();
      }
      if (const std::string* const text = row_[i].text())
        KIWI_RETURN_IF_ERROR(execution_.Reserve(bytes += text->size()));
    }
    if (!content.empty()) KIWI_RETURN_IF_ERROR(execution_.Reserve(bytes + BytesOfContent(content)));
    for (const auto& [name, text] : content) ReadDocument(name, text);
    return execution_.Add(row_);
  }

 private:
  Value ValueOf(const Column& column, std::string_view text) const {
    std::string copy(text.substr(on_json_ && !text.empty() ? 1 : 0));
    if (column.lowercased) ToLowerCase(&copy);
    Value value(std::move(copy));
    if (column.numeric || (on_json_ && text.starts_with(kJsonNumber))) {
      if (const std::optional<double> number = value.ToNumber()) return Value(*number);
    }
    return value;
  }

  void ReadIndex(const Column& column, const FieldIndex& index, DocId doc, Value* value) const {
    if (const std::optional<std::string_view> original = index.FindOriginal(doc)) {
      *value = original->empty() ? Value() : ValueOf(column, *original);
    } else if (!index.present.Has(doc)) {
      *value = Value();
    } else if (index.sort_numbers.empty()) {
      value->SetText(index.sort_keys[index.sort_ranks[doc]]);
    } else {
      *value = Value(index.sort_numbers[doc]);
    }
  }

  void ReadDocument(const std::string& name, std::string_view text) {
    if (const auto known = by_name_.find(name); known != by_name_.end()) {
      const Column& column = plan_.loaded[known->second];
      if (column.source == Column::Source::kDocument) row_[known->second] = ValueOf(column, text);
    } else if (rest_) {
      row_[*rest_].list()->emplace_back(name);
      row_[*rest_].list()->push_back(ValueOf(plan_.loaded[*rest_], text));
    }
  }

  const Plan& plan_;
  Execution& execution_;
  const bool on_json_;
  std::unordered_map<std::string_view, size_t> by_name_;
  std::optional<size_t> rest_;
  Row row_;
};

Status AddTagRows(const FieldIndex& index, const Bitmap& docs, Execution& execution,
                  StopCheck& stop) {
  Row row(1);
  for (size_t term = 0; term < index.terms.size() && stop.Spend(index.postings[term].size());
       ++term) {
    bool used = false;
    index.ForEachPosting(term, [&](DocId doc, std::string_view) { used |= docs.Has(doc); });
    row[0].SetText(index.terms[term]);
    if (used) KIWI_RETURN_IF_ERROR(execution.Add(row));
  }
  return stop.status();
}

// A document of a ranked plan.
struct RankedDocument {
  std::string_view key;
  const Content* content = nullptr;
  double score = 0;
  std::array<std::optional<double>, 2> distances = {};
};

// Maps a distance to a score that is higher for nearer vectors.
double SimilarityOf(const Request& search, double distance) {
  const Metric metric =
      search.schema->fields[search.query.distances[0].range.fields[0]].vector.metric;
  return metric == Metric::kL2 ? 1 / (1 + distance) : (2 - distance) / 2;
}

const Content& ContentOf(const Answer& page, const Hit& hit) {
  static const Content none;
  return page.contents.empty() ? none : page.contents[hit.origin];
}

std::vector<RankedDocument> Fuse(const Plan& plan, std::span<const Answer> pages) {
  const Fusion& fusion = *plan.fusion;
  std::map<std::string_view, RankedDocument> by_key;
  for (size_t i = 0; i < pages.size(); ++i) {
    double rank = 0;
    for (const Hit& hit : pages[i].hits) {
      RankedDocument& document = by_key[hit.key];
      document.key = hit.key;
      document.content = &ContentOf(pages[i], hit);
      const double own =
          i == 0 ? hit.score : SimilarityOf(plan.searches[i], hit.distance.value_or(0));
      document.distances[i] = own;
      document.score += fusion.linear ? own * (i == 0 ? fusion.text_weight : fusion.vector_weight)
                                      : 1 / (fusion.constant + ++rank);
    }
  }
  std::vector<RankedDocument> fused;
  fused.reserve(by_key.size());
  for (const auto& [key, document] : by_key) fused.push_back(document);
  std::ranges::stable_sort(fused, [](const RankedDocument& a, const RankedDocument& b) {
    return SortsFirst(Value(a.score), Value(b.score), /*descending=*/true);
  });
  return fused;
}

}  // namespace

Status AddMatchedRows(const Plan& plan, const MatchedSegment& matched, Execution& execution,
                      StopCheck& stop) {
  const Request& search = plan.searches[0];
  const Segment& segment = matched.segment;
  if (!plan.loaded.empty() && plan.loaded[0].source == Column::Source::kTags)
    return AddTagRows(segment.field(plan.loaded[0].position), matched.docs, execution, stop);
  WorkingMemory memory(stop);
  const std::vector<double> scores =
      ScoreAll(search, segment, matched.statistics, matched.docs, memory, stop);
  Matcher matcher(*search.schema, segment, stop);
  RowLoader loader(plan, &execution);
  Content content;
  size_t number = 0;
  Status status = stop.status();
  matched.docs.ForEach([&](DocId doc) {
    if (status.ok() && !search.no_content)
      status = matched.read_content(segment.key(doc), &content);
    if (!status.ok()) return false;
    const auto distance_of = [&](size_t i) {
      return matcher.DistanceOf(search.query.distances[i].range, doc);
    };
    status = loader.Add(segment.key(doc), scores.empty() ? 0 : scores[number++], distance_of,
                        &segment, doc, content);
    return true;
  });
  return status;
}

Status AddRankedRows(const Plan& plan, std::span<const Answer> pages, Execution& execution) {
  std::vector<RankedDocument> documents;
  if (plan.fusion) {
    documents = Fuse(plan, pages);
  } else {
    for (const Hit& hit : pages[0].hits)
      documents.push_back({hit.key, &ContentOf(pages[0], hit), hit.score, {hit.distance}});
    execution.Skip(std::max(pages[0].total, documents.size()) - documents.size());
  }
  RowLoader loader(plan, &execution);
  for (const RankedDocument& document : documents) {
    const auto distance_of = [&document](size_t i) { return document.distances[i]; };
    KIWI_RETURN_IF_ERROR(
        loader.Add(document.key, document.score, distance_of, nullptr, 0, *document.content));
  }
  return {};
}

}  // namespace kiwi::search
