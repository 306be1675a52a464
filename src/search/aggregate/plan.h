// The parsed form of FT.AGGREGATE, FT.HYBRID and FT.TAGVALS: searches, the columns that are loaded
// from their matches, and the stages through which these rows then pass.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <variant>
#include <vector>

#include "base/status.h"
#include "search/aggregate/expression.h"
#include "search/aggregate/reducer.h"
#include "search/language/request.h"

namespace kiwi::search {

struct Column {
  enum class Source : uint8_t {
    kComputed,
    kKey,
    kScore,
    kDistance,  // For FT.HYBRID, the score of one of its searches.
    kIndex,     // The segment has the value.
    kDocument,  // The value is one of Request::returned.
    kRest,      // For LOAD *: a list of the names and values of the document's other fields.
    kTags,      // For FT.TAGVALS: a row for each tag, instead of each document.
  };

  std::string name;
  Source source = Source::kComputed;
  size_t position = 0;      // The number of the distance, or of the field in the schema.
  bool numeric = false;     // A text is converted to a number,
  bool lowercased = false;  // or to lower case.
  bool exact = false;       // The reply has all digits of a number.
  bool hidden = false;      // The reply leaves it out.
};

struct ApplyStage {
  Expression expression;
  size_t column = 0;
};
struct FilterStage {
  Expression expression;
};
// Its rows consist of the keys, the results of the reducers, and the columns of later stages.
struct GroupStage {
  std::vector<size_t> keys = {};
  std::vector<Reducer> reducers = {};
  size_t width = 0;
};
// SORTBY and LIMIT. Equal rows keep their order.
struct ArrangeStage {
  struct Key {
    size_t column = 0;
    bool descending = false;
    bool ignores_case = false;
  };
  std::vector<Key> keys = {};
  size_t offset = 0;
  size_t limit = 10;
};
using Stage = std::variant<ApplyStage, FilterStage, GroupStage, ArrangeStage>;

// How FT.HYBRID combines its two rankings.
struct Fusion {
  bool linear = false;  // Otherwise by reciprocal rank.
  double constant = 60;
  double text_weight = 0.3;
  double vector_weight = 0.7;
};

struct CursorOptions {
  size_t count = 1000;
  int64_t idle_ms = 300'000;
};

// Does not refer to the arguments. Any number of threads may use it at once.
struct Plan {
  // Returns the position of the first stage that needs all rows, or the number of stages. Shards
  // run the stages up to it.
  size_t FirstBlocking() const;

  // One search, or for FT.HYBRID that of the text and that of the vector.
  std::vector<Request> searches;
  // If true, the rows are the pages of the searches. Otherwise they are all matches.
  bool ranked = false;
  std::optional<Fusion> fusion;
  std::vector<Column> loaded;  // The columns up to the first GroupStage.
  std::vector<Stage> stages;
  std::vector<Column> output;  // The columns after the last stage.
  std::optional<CursorOptions> cursor;
};

// The numbers are part of the wire format.
enum class PlanKind : uint8_t { kAggregate, kHybrid, kTagValues };

// `args` follow the name of the index.
Result<Plan> ParsePlan(PlanKind kind, const std::shared_ptr<const Schema>& schema,
                       std::span<const std::string_view> args, const ParseLimits& limits = {});

}  // namespace kiwi::search
