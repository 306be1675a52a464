// hnswlib chooses the links. They are then copied into plain arrays and searched here, because the
// search of hnswlib 0.6 takes no filter, cannot be stopped, and has one EF for all queries.
//
// A search is bound by the memory that it reads. So a graph has its own copy of each vector, with
// one byte for each dimension, and the caller ranks the results by their exact distances.
#include "search/index/graphs.h"

#define NO_MANUAL_VECTORIZATION  // Only our own distance function is used.
#include <hnswlib/hnswlib.h>

#include <algorithm>
#include <cmath>
#include <cstddef>
#include <cstdint>
#include <cstring>
#include <exception>
#include <functional>
#include <limits>
#include <memory>
#include <queue>
#include <span>
#include <string>
#include <unordered_map>
#include <utility>
#include <vector>

#include "search/index/distance.h"
#include "search/index/field_index.h"

namespace kiwi::search {
namespace {

// With fewer dimensions, bytes would be too coarse to tell near neighbours apart.
constexpr size_t kQuantizedDimensionsMin = 64;

// A scan of fewer vectors takes less than about 200 microseconds.
bool NeedsGraph(const Field& field, const FieldIndex& index) {
  const size_t vectors = index.entry_docs.size();
  return field.type == FieldType::kVector && field.vector.hnsw &&
         (vectors >= 10'000 || (vectors >= 1'000 && index.floats.size() >= 1'000'000));
}

// Returns the mean size of a node's links on all levels, in words of four bytes.
size_t LinkWords(const Field& field) { return 2 * size_t{field.vector.m} + 4; }

}  // namespace

// The form of vectors in a graph. A quantized row has a scale, its squared length, and the codes.
// Other rows are the vector itself.
class RowFormat {
 public:
  RowFormat(Metric metric, const FieldIndex& index)
      : metric_(metric), dimensions_(index.dimensions), center_(dimensions_) {
    // Moving all vectors keeps their L2 distances, which also order normalized vectors by COSINE.
    // Around their median, the codes are spent on the differences. Unlike the mean, the median is
    // not moved by one huge vector.
    if (metric == Metric::kInnerProduct) return;
    const size_t count = index.entry_docs.size();
    const size_t step = std::max<size_t>(1, count / 256);
    std::vector<float> samples(count / step);
    const auto median = samples.begin() + std::ssize(samples) / 2;
    for (size_t i = 0; i < dimensions_; ++i) {
      for (size_t n = 0; n < samples.size(); ++n) samples[n] = index.VectorAt(n * step)[i];
      std::ranges::nth_element(samples, median);
      center_[i] = *median;
    }
  }

  // Returns the size of a row, in floats.
  static size_t RowSize(size_t dimensions) {
    if (dimensions < kQuantizedDimensionsMin) return dimensions;
    return 2 + (dimensions + kCodeBlock - 1) / kCodeBlock * kCodeBlock / sizeof(float);
  }
  size_t row_size() const { return RowSize(dimensions_); }

  // Returns the work of Compare, in the units of StopCheck.
  size_t work() const { return 4 + row_size() / 4; }

  // `row` must be filled with zeros.
  void Encode(std::span<const float> vector, float* row) const {
    if (dimensions_ < kQuantizedDimensionsMin) {
      std::ranges::copy(vector, row);
      return;
    }
    // By COSINE, a zero vector is orthogonal to all others, so it gets a dimension of its own.
    // Otherwise it would seem nearer than most neighbours.
    const auto is_zero = [](float x) { return x == 0; };
    if (metric_ == Metric::kCosine && std::ranges::all_of(vector, is_zero)) row[1] = 1;
    double largest = 0;
    for (size_t i = 0; i < dimensions_; ++i) {
      largest = std::max(largest, std::abs(vector[i] - center_[i]));
    }
    if (largest == 0) return;
    const double factor = 127 / largest;
    auto* const codes = reinterpret_cast<int8_t*>(row + 2);
    for (size_t i = 0; i < dimensions_; ++i) {
      const double scaled = (vector[i] - center_[i]) * factor;
      codes[i] = static_cast<int8_t>(scaled + std::copysign(0.5, scaled));
    }
    row[0] = static_cast<float>(largest / 127);
    row[1] += Product(row, row);
  }

  // Grows with the distance, and is finite.
  float Compare(const float* a, const float* b) const {
    float distance = 0;
    if (dimensions_ < kQuantizedDimensionsMin) {
      distance = Distance(metric_, a, b, dimensions_);
    } else {
      distance =
          metric_ == Metric::kInnerProduct ? -Product(a, b) : a[1] + b[1] - 2 * Product(a, b);
    }
    return std::isfinite(distance) ? distance : std::numeric_limits<float>::max();
  }

 private:
  float Product(const float* a, const float* b) const {
    return a[0] * b[0] *
           static_cast<float>(ProductOfCodes(reinterpret_cast<const int8_t*>(a + 2),
                                             reinterpret_cast<const int8_t*>(b + 2),
                                             (row_size() - 2) * sizeof(float)));
  }

  const Metric metric_;
  const size_t dimensions_;
  std::vector<double> center_;
};

namespace {

// Tells hnswlib that each of its points is a pointer to a row. With a large M, one insertion can
// compare millions of rows, so the comparisons check for a stop, and cost nothing after it.
class RowSpace final : public hnswlib::SpaceInterface<float> {
 public:
  RowSpace(const RowFormat& format, StopCheck& stop) : format_(format), stop_(stop) {}

  // hnswlib stores an odd number of 32-bit links, the point, and a 64-bit label. Four bytes of
  // padding keep that label aligned.
  size_t get_data_size() override { return sizeof(const float*) + sizeof(uint32_t); }
  void* get_dist_func_param() override { return this; }
  hnswlib::DISTFUNC<float> get_dist_func() override {
    return [](const void* a, const void* b, const void* self) {
      const RowSpace& space = *static_cast<const RowSpace*>(self);
      if (!space.stop_.Spend(space.format_.work())) return 0.0f;
      const float* rows[2];
      std::memcpy(&rows[0], a, sizeof(rows[0]));
      std::memcpy(&rows[1], b, sizeof(rows[1]));
      return space.format_.Compare(rows[0], rows[1]);
    };
  }

 private:
  const RowFormat& format_;
  StopCheck& stop_;
};

}  // namespace

// The graph of one field. Its nodes are the entries of the FieldIndex.
class Graphs::Graph {
 public:
  Graph(const VectorOptions& options, const FieldIndex& index)
      : format_(options.metric, index),
        size_(index.entry_docs.size()),
        list_size_(1 + 2 * size_t{options.m}) {}

  // Throws if memory runs out. Leaves the graph unusable if it is stopped.
  void Build(const VectorOptions& options, const FieldIndex& index, StopCheck& stop) {
    rows_.resize(size_ * format_.row_size());
    RowSpace space(format_, stop);
    hnswlib::HierarchicalNSW<float> built(&space, size_, options.m, options.ef_construction);
    for (uint32_t node = 0; node < size_; ++node) {
      if (!stop.Spend(index.dimensions)) return;
      float* const row = &rows_[node * format_.row_size()];
      format_.Encode(index.VectorAt(node), row);
      const float* const point[2] = {row, nullptr};
      built.addPoint(point, node);  // One thread adds them, so hnswlib numbers them as we do.
    }

    entry_ = built.enterpoint_node_;
    top_level_ = built.maxlevel_;
    const auto copy_list = [&](uint32_t node, int level, std::vector<uint32_t>* out) {
      hnswlib::linklistsizeint* const list = built.get_linklist_at_level(node, level);
      const uint32_t count = built.getListCount(list);
      out->push_back(count);
      out->insert(out->end(), list + 1, list + 1 + count);
      out->resize(out->size() + list_size_ - 1 - count);
    };
    base_links_.reserve(size_ * list_size_);
    for (uint32_t node = 0; node < size_; ++node) {
      copy_list(node, 0, &base_links_);
      if (built.element_levels_[node] > 0) upper_starts_[node] = upper_links_.size();
      for (int level = 1; level <= built.element_levels_[node]; ++level) {
        copy_list(node, level, &upper_links_);
      }
    }
    upper_links_.shrink_to_fit();
  }

  std::vector<uint32_t> Search(std::span<const float> vector, size_t ef,
                               FunctionRef<bool(uint32_t)> is_wanted, StopCheck& stop) const {
    std::vector<float> query(format_.row_size());
    format_.Encode(vector, query.data());
    std::priority_queue<Near, std::vector<Near>, std::greater<>> open;
    std::priority_queue<Near> best;
    Bitmap seen(size_);
    const auto consider = [&](uint32_t node) {
      const Near near(format_.Compare(query.data(), Row(node)), node);
      if (best.size() == ef && near.first >= best.top().first) return;
      open.push(near);
      __builtin_prefetch(&base_links_[node * list_size_]);
      if (is_wanted(node)) best.push(near);
      if (best.size() > ef) best.pop();
    };
    const uint32_t start = Descend(query.data());
    seen.Add(start);
    consider(start);

    std::vector<uint32_t> fresh;
    while (!open.empty() && (best.size() < ef || open.top().first <= best.top().first)) {
      fresh.clear();
      for (const uint32_t node : Links(open.top().second, 0)) {
        if (seen.Has(node)) continue;
        seen.Add(node);
        fresh.push_back(node);
        __builtin_prefetch(Row(node));
      }
      open.pop();
      for (size_t i = 0; i < fresh.size(); ++i) {
        if (i + 1 < fresh.size()) PrefetchRow(fresh[i + 1]);
        consider(fresh[i]);
      }
      if (!stop.Spend(list_size_ + fresh.size() * format_.work())) break;
    }
    std::vector<uint32_t> nodes(best.size());
    for (; !best.empty(); best.pop()) nodes[best.size() - 1] = best.top().second;
    return nodes;
  }

  size_t memory_bytes() const {
    constexpr size_t kMapEntryBytes = 40;
    return sizeof(Graph) + sizeof(float) * rows_.capacity() +
           kMapEntryBytes * upper_starts_.size() +
           sizeof(uint32_t) * (base_links_.capacity() + upper_links_.capacity());
  }

 private:
  using Near = std::pair<float, uint32_t>;

  const float* Row(uint32_t node) const { return &rows_[node * format_.row_size()]; }
  void PrefetchRow(uint32_t node) const {
    const size_t size = std::min<size_t>(format_.row_size(), 256);
    for (size_t at = 0; at < size; at += 16) __builtin_prefetch(Row(node) + at);
  }
  std::span<const uint32_t> Links(uint32_t node, int level) const {
    const uint32_t* const list =
        level == 0
            ? &base_links_[node * list_size_]
            : &upper_links_[upper_starts_.at(node) + static_cast<size_t>(level - 1) * list_size_];
    return {list + 1, list[0]};
  }

  // Walks greedily through the upper levels, and returns the node at which the search begins.
  uint32_t Descend(const float* query) const {
    Near best(format_.Compare(query, Row(entry_)), entry_);
    for (int level = top_level_; level > 0;) {
      const uint32_t from = best.second;
      for (const uint32_t node : Links(from, level)) {
        best = std::min(best, Near(format_.Compare(query, Row(node)), node));
      }
      if (best.second == from) --level;
    }
    return best.second;
  }

  const RowFormat format_;
  const size_t size_;
  const size_t list_size_;  // A list of links has a count, and room for 2 * M nodes.
  std::vector<float> rows_;
  std::vector<uint32_t> base_links_;
  std::vector<uint32_t> upper_links_;
  std::unordered_map<uint32_t, size_t> upper_starts_;  // Where a node's list for level 1 is.
  uint32_t entry_ = 0;
  int top_level_ = 0;
};

Graphs::Graphs() = default;
Graphs::~Graphs() = default;

size_t Graphs::EstimateBytes(const Schema& schema, const Segment& segment) {
  size_t bytes = 0;
  for (size_t i = 0; i < schema.fields.size(); ++i) {
    const FieldIndex& index = segment.field(i);
    if (!NeedsGraph(schema.fields[i], index)) continue;
    // The links exist twice while they are copied, and hnswlib has a lock and a label for each
    // node.
    const size_t links = LinkWords(schema.fields[i]);
    const size_t words = RowFormat::RowSize(index.dimensions) + 2 * links + 32;
    bytes += index.entry_docs.size() * words * sizeof(float);
  }
  return bytes;
}

size_t Graphs::FinalBytes(const Schema& schema, const Segment& segment) {
  size_t words = 0;
  for (size_t i = 0; i < schema.fields.size(); ++i) {
    const Field& field = schema.fields[i];
    if (field.type != FieldType::kVector || !field.vector.hnsw) continue;
    const FieldIndex& index = segment.field(i);
    words += index.entry_docs.size() * (RowFormat::RowSize(index.dimensions) + LinkWords(field));
  }
  return words * sizeof(float);
}

Result<std::shared_ptr<const Graphs>> Graphs::Build(const Schema& schema, const Segment& segment,
                                                    StopCheck& stop) {
  const auto graphs = std::make_shared<Graphs>();
  graphs->fields_.resize(schema.fields.size());
  for (size_t i = 0; i < schema.fields.size(); ++i) {
    if (!NeedsGraph(schema.fields[i], segment.field(i))) continue;
    const VectorOptions& options = schema.fields[i].vector;
    try {
      graphs->fields_[i] = std::make_unique<Graph>(options, segment.field(i));
      graphs->fields_[i]->Build(options, segment.field(i), stop);
    } catch (const std::exception& error) {
      return Status(StatusCode::kUnavailable, std::string("cannot build a graph: ") + error.what());
    }
    KIWI_RETURN_IF_ERROR(stop.status());
    graphs->memory_bytes_ += graphs->fields_[i]->memory_bytes();
  }
  return std::shared_ptr<const Graphs>(graphs);
}

std::vector<uint32_t> Graphs::Search(size_t field, std::span<const float> vector, size_t ef,
                                     FunctionRef<bool(uint32_t entry)> is_wanted,
                                     StopCheck& stop) const {
  if (!fields_[field]) return {};
  return fields_[field]->Search(vector, ef, is_wanted, stop);
}

}  // namespace kiwi::search
