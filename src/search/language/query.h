// The query language of FT.SEARCH, in the grammar of RediSearch's dialect 2.
#pragma once

#include <cstddef>
#include <cstdint>
#include <map>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "search/language/schema.h"

namespace kiwi::search {

inline constexpr int kQueryDepthMax = 64;
inline constexpr size_t kQueryClausesMax = 65'536;
inline constexpr size_t kQueryBytesMax = size_t{16} << 20;  // Counts each use of a parameter.
inline constexpr size_t kResultsMax = 10'000;  // Bounds the count of LIMIT, and KNN's k.

using Parameters = std::map<std::string_view, std::string_view>;

// A node of a query's syntax tree. Only search/index looks inside.
struct Clause {
  enum class Kind : uint8_t {
    kAll,
    kNone,
    kAnd,
    kOr,
    kNot,
    kOptional,
    kPhrase,  // Its children are kTerm.
    // These compare `text` with the terms of TAG or TEXT fields.
    kTerm,
    kPrefix,
    kSuffix,
    kInfix,
    kFuzzy,
    // These concern one field.
    kRange,
    kRadius,
    kVectorRange,
    kMissing,
  };

  Kind kind = Kind::kNone;
  std::vector<Clause> children = {};
  std::vector<uint16_t> fields = {};  // Positions in the schema.
  double weight = 1;

  std::string text = {};  // Normalized as the terms of `fields` are.
  std::string stem = {};  // For kTerm: words with this stem match too, unless it is empty.
  int edits = 0;          // For kFuzzy.
  int scored = -1;        // Numbers the clauses that add to a score, from 0.

  double min = 0;  // The inclusive bounds of kRange. If one is NaN, the range is empty.
  double max = 0;
  double longitude = 0;
  double latitude = 0;
  double radius = 0;  // In meters, or a distance of vectors.
  std::vector<float> vector = {};
};

// The clause "=>[KNN k @field $vector]".
struct Nearest {
  size_t k = 0;
  size_t ef_runtime = 0;
};

struct Query {
  Clause filter;
  std::optional<Nearest> nearest;
  // A kVectorRange whose distance the query yields. For KNN, its radius is infinite.
  std::optional<Clause> distance;
  std::string distance_name;
  size_t scored_clauses = 0;
};

// Scales a vector to the length 1, unless it is zero.
void Normalize(std::span<float> vector);

// With `verbatim`, words do not match by their stems.
Result<Query> ParseQuery(const Schema& schema, std::string_view text, const Parameters& parameters,
                         bool verbatim);

}  // namespace kiwi::search
