#include "search/aggregate/reducer.h"

#include <algorithm>
#include <cmath>
#include <iterator>
#include <limits>
#include <unordered_set>
#include <utility>

#include "base/hash.h"
#include "base/random.h"
#include "search/language/arguments.h"

namespace kiwi::search {
namespace {

using Reduce = Reducer::Kind;

constexpr std::pair<std::string_view, Reduce> kReducerNames[] = {
    {"COUNT", Reduce::kCount},
    {"SUM", Reduce::kSum},
    {"AVG", Reduce::kAverage},
    {"MIN", Reduce::kMin},
    {"MAX", Reduce::kMax},
    {"STDDEV", Reduce::kDeviation},
    {"FIRST_VALUE", Reduce::kFirst},
    {"COUNT_DISTINCT", Reduce::kDistinct},
    {"COUNT_DISTINCTISH", Reduce::kDistinct},
    {"TOLIST", Reduce::kList},
    {"QUANTILE", Reduce::kQuantile},
    {"RANDOM_SAMPLE", Reduce::kSample}};

// Visits the elements of a list, or else the value itself.
void ForEachElement(const Value& value, auto visit) {
  if (value.list() == nullptr) return visit(value);
  for (const Value& element : *value.list()) visit(element);
}

}  // namespace

Result<Reducer> ParseReducer(const std::string& name, std::span<const std::string_view> arguments,
                             FunctionRef<Result<size_t>(std::string_view)> find_column) {
  constexpr size_t kSampleMax = 1000;
  const auto* const known =
      std::ranges::find(kReducerNames, name, &std::pair<std::string_view, Reduce>::first);
  if (known == std::end(kReducerNames)) return Refusal("No such reducer: {}", name);
  Reducer reducer{.kind = known->second};
  Arguments args(arguments);
  if (reducer.kind != Reduce::kCount) {
    KIWI_ASSIGN_OR_RETURN(const std::string_view property, args.Text(name));
    KIWI_ASSIGN_OR_RETURN(reducer.column, find_column(property));
  }
  if (reducer.kind == Reduce::kFirst && args.Take("BY")) {
    KIWI_ASSIGN_OR_RETURN(const std::string_view property, args.Text(name));
    KIWI_ASSIGN_OR_RETURN(reducer.by, find_column(property));
    reducer.descending = !args.Take("ASC") && args.Take("DESC");
  } else if (reducer.kind == Reduce::kQuantile) {
    KIWI_ASSIGN_OR_RETURN(reducer.parameter, args.Number(name, 1));
    // The resolution of RediSearch's estimate.
    if (!args.empty()) KIWI_RETURN_IF_ERROR(args.Integer(name, 1, SIZE_MAX).status());
  } else if (reducer.kind == Reduce::kSample) {
    KIWI_ASSIGN_OR_RETURN(const size_t size, args.Integer(name, 0, kSampleMax));
    reducer.parameter = static_cast<double>(size);
  }
  if (!args.empty())
    return Refusal("Bad arguments for {}: Unknown argument `{}`", name,
                   args.Text("")->substr(0, 64));
  return reducer;
}

struct Reduction::Collection {
  Value::List values;                                // For kFirst, the value and its rank.
  std::unordered_set<std::string, StringHash> seen;  // Encoded.
};

Reduction::Reduction() = default;
Reduction::Reduction(Reduction&&) noexcept = default;
Reduction::~Reduction() = default;

void Reduction::Combine(const Reducer& reducer, double count, double figure, double squares) {
  if (count == 0) return;
  const double before = std::exchange(count_, count_ + count);
  if (reducer.kind ==
      Reduce::kDeviation) {  // Chan's formula, which stays accurate for large means.
    const double difference = figure - figure_;
    figure_ += difference * count / count_;
    squares_ += squares + difference * difference * before * count / count_;
  } else if (reducer.kind == Reduce::kMin || reducer.kind == Reduce::kMax) {
    figure_ = before == 0                    ? figure
              : reducer.kind == Reduce::kMin ? std::fmin(figure_, figure)
                                             : std::fmax(figure_, figure);
  } else {
    figure_ += figure;
  }
}

// Among equal ranks the least tie-breaker wins, and then the first row. The value has no say, so
// that all reducers with the same order select the same row.
size_t Reduction::Offer(const Reducer& reducer, const Value& value, const Value& rank,
                        double tie_breaker) {
  size_t before = 0;
  if (collection_ == nullptr) {
    collection_ = std::make_unique<Collection>();
  } else {
    const Value::List& best = collection_->values;
    if (!reducer.by) return 0;
    if (CompareValues(rank, best[1]) == 0 ? tie_breaker >= figure_
                                          : !SortsFirst(rank, best[1], reducer.descending))
      return 0;
    before = sizeof(Collection) + best[0].memory_bytes() + best[1].memory_bytes();
  }
  collection_->values = {value, rank};
  figure_ = tie_breaker;
  return std::max(sizeof(Collection) + value.memory_bytes() + rank.memory_bytes(), before) - before;
}

size_t Reduction::Collect(const Reducer& reducer, const Value& value) {
  constexpr size_t kSetEntryBytes = 64;
  if (!value.present()) return 0;
  size_t bytes = collection_ == nullptr ? sizeof(Collection) : 0;
  if (collection_ == nullptr) collection_ = std::make_unique<Collection>();
  if (reducer.kind == Reduce::kDistinct || reducer.kind == Reduce::kList) {
    std::string encoded;
    value.Encode(&encoded);
    bytes += kSetEntryBytes + encoded.size();
    if (!collection_->seen.insert(std::move(encoded)).second) return 0;
  }
  collection_->values.push_back(value);
  return bytes + value.memory_bytes();
}

size_t Reduction::Add(const Reducer& reducer, const Row& row) {
  if (reducer.kind == Reduce::kCount) {
    ++count_;
    return 0;
  }
  const Value& value = row[reducer.column];
  if (reducer.kind == Reduce::kFirst) {
    // The state that shards exchange has room for a hash, but not for the key.
    const auto* const key = reducer.key ? row[*reducer.key].text() : nullptr;
    const uint64_t hash = key != nullptr ? Checksum64(*key) : 0;
    return Offer(reducer, value, reducer.by ? row[*reducer.by] : Value(),
                 static_cast<double>(hash));
  }
  if (reducer.kind == Reduce::kDistinct) return Collect(reducer, value);
  size_t bytes = 0;
  ForEachElement(value, [&](const Value& element) {
    if (reducer.kind == Reduce::kList || reducer.kind == Reduce::kSample) {
      bytes += Collect(reducer, element);
    } else if (const std::optional<double> number = element.ToNumber()) {
      if (reducer.kind == Reduce::kQuantile) bytes += Collect(reducer, Value(*number));
      Combine(reducer, 1, *number, 0);
    }
  });
  return bytes;
}

// The state is a list of the three figures, and then the kept values.
Value Reduction::Export() {
  Value::List state = {Value(count_), Value(figure_), Value(squares_)};
  if (collection_ != nullptr) std::ranges::move(collection_->values, std::back_inserter(state));
  collection_.reset();
  return Value(std::move(state));
}

std::optional<size_t> Reduction::Merge(const Reducer& reducer, const Value& state) {
  constexpr size_t kFigures = 3;
  if (state.list() == nullptr || state.list()->size() < kFigures) return std::nullopt;
  const std::span<const Value> figures = std::span(*state.list()).first(kFigures);
  const std::span<const Value> values = std::span(*state.list()).subspan(kFigures);
  if (std::ranges::count(figures, nullptr, &Value::number) != 0) return std::nullopt;
  Combine(reducer, *figures[0].number(), *figures[1].number(), *figures[2].number());
  if (reducer.kind == Reduce::kFirst)
    return values.size() == 2
               ? std::optional(Offer(reducer, values[0], values[1], *figures[1].number()))
               : std::nullopt;
  size_t bytes = 0;
  for (const Value& value : values) bytes += Collect(reducer, value);
  return bytes;
}

Value Reduction::Finish(const Reducer& reducer) {
  constexpr double kNone = std::numeric_limits<double>::quiet_NaN();
  constexpr double kInfinity = std::numeric_limits<double>::infinity();
  Value::List values = collection_ != nullptr ? std::move(collection_->values) : Value::List();
  collection_.reset();
  const auto is_less = [](const Value& a, const Value& b) { return CompareValues(a, b) < 0; };
  switch (reducer.kind) {
    case Reduce::kCount:
      return Value(count_);
    case Reduce::kSum:
      return Value(count_ != 0 ? figure_ : kNone);
    case Reduce::kAverage:
      return Value(count_ != 0 ? figure_ / count_ : kNone);
    case Reduce::kMin:
      return Value(count_ != 0 ? figure_ : kInfinity);
    case Reduce::kMax:
      return Value(count_ != 0 ? figure_ : -kInfinity);
    case Reduce::kDeviation:
      return Value(count_ > 1 ? std::sqrt(squares_ / (count_ - 1)) : 0);
    case Reduce::kFirst:
      return !values.empty() && values[0].present() ? std::move(values[0]) : Value::Null();
    case Reduce::kDistinct:
      return Value(static_cast<double>(values.size()));
    case Reduce::kList:
      break;
    case Reduce::kQuantile: {
      if (values.empty()) return Value(kNone);
      const double rank =
          std::max(1.0, std::ceil(reducer.parameter * static_cast<double>(values.size())));
      const auto nth = values.begin() + static_cast<ptrdiff_t>(rank) - 1;
      std::ranges::nth_element(values, nth, is_less);
      return std::move(*nth);
    }
    case Reduce::kSample: {
      thread_local Random random(EntropySeed());
      const size_t size = std::min(values.size(), static_cast<size_t>(reducer.parameter));
      for (size_t i = 0; i < size; ++i)
        std::swap(values[i], values[i + random.Below(values.size() - i)]);
      values.resize(size);
      break;
    }
  }
  return Value(std::move(values));
}

}  // namespace kiwi::search
