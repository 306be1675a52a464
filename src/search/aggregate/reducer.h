// The reducers of GROUPBY. All are exact, and the states of several shards can be merged.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>

#include "base/function_ref.h"
#include "base/status.h"
#include "search/aggregate/value.h"

namespace kiwi::search {

struct Reducer {
  enum class Kind : uint8_t {
    kCount,
    kSum,
    kAverage,
    kMin,
    kMax,
    kDeviation,
    kFirst,
    kDistinct,
    kList,
    kQuantile,
    kSample
  };

  // Returns true if the result consists of input values, and is not computed from them.
  bool selects() const {
    return kind == Kind::kMin || kind == Kind::kMax || kind == Kind::kFirst ||
           kind > Kind::kDistinct;
  }

  Kind kind = Kind::kCount;
  size_t column = 0;              // A position in the input row.
  std::optional<size_t> by = {};  // For kFirst.
  // With `by`: the column of the document's key, if the rows come in no particular order.
  std::optional<size_t> key = {};
  bool descending = false;
  double parameter = 0;  // The quantile, or the size of the sample.
};

// `name` must be in upper case. `find_column` returns the position of a property.
Result<Reducer> ParseReducer(const std::string& name, std::span<const std::string_view> args,
                             FunctionRef<Result<size_t>(std::string_view)> find_column);

// The state of one reducer for one group. Each call must pass the same reducer.
class Reduction {
 public:
  Reduction();
  Reduction(Reduction&&) noexcept;
  ~Reduction();

  // Add and Merge return the bytes by which the state may have grown.
  size_t Add(const Reducer& reducer, const Row& row);
  // Returns nullopt unless `state` has the form of a result of Export.
  std::optional<size_t> Merge(const Reducer& reducer, const Value& state);

  // Call only one of these, and only once.
  Value Export();
  Value Finish(const Reducer& reducer);

 private:
  struct Collection;

  void Combine(const Reducer& reducer, double count, double figure, double squares);
  size_t Offer(const Reducer& reducer, const Value& value, const Value& rank, double tie_breaker);
  size_t Collect(const Reducer& reducer, const Value& value);

  double count_ = 0;
  // The sum, the extreme, the mean of kDeviation, or the tie-breaker of kFirst.
  double figure_ = 0;
  double squares_ = 0;                      // The sum of the squared differences from the mean.
  std::unique_ptr<Collection> collection_;  // Null until a value is kept.
};

}  // namespace kiwi::search
