// The query language of FT.SEARCH and FT.AGGREGATE, in the grammars of RediSearch's dialects.
#pragma once

#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/memory_account.h"
#include "base/status.h"
#include "search/language/schema.h"

namespace kiwi::search {

inline constexpr int kQueryDepthMax = 256;
inline constexpr size_t kQueryClausesMax = 65'536;
inline constexpr size_t kQueryBytesMax = size_t{16} << 20;  // Counts each use of a parameter.
inline constexpr size_t kNeighboursMax = 10'000;            // Bounds KNN's k.
inline constexpr int64_t kDefaultTimeoutMs = 5'000;

// The replies to a query that is out of time, and to one that the memory account has refused.
Status QueryTimedOut();
Status QueryLacksMemory();

// The memory and the time of a parser. By default, both are unlimited. Not thread-safe.
struct ParseLimits {
  // Adds `bytes` to the reservation, or fails with QueryLacksMemory.
  Status Hold(size_t bytes) const;
  // Works like Hold, and also fails if a large query is out of time. Call this only once all
  // options are read, because TIMEOUT may be the last.
  Status Charge(size_t bytes) const;

  memory::Reservation* memory = nullptr;  // Keep it for as long as the parser's result.
  std::function<bool(int64_t timeout_ms)> expired = {};  // Must be set if `memory` is.
  int64_t timeout_ms = kDefaultTimeoutMs;
};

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
    kWildcard,  // `text` is a pattern for GlobMatch.
    // These concern one field.
    kRange,
    kRadius,
    kVectorRange,
    kMissing,
    kKeys,  // The texts of its children are the keys of the matching documents.
  };

  Kind kind = Kind::kNone;
  std::vector<Clause> children = {};
  std::vector<uint16_t> fields = {};  // Positions in the schema.
  double weight = 1;

  std::string text = {};  // Normalized as the terms of `fields` are.
  std::string stem = {};  // For kTerm: words with this stem match too, unless it is empty.
  int edits = 0;          // For kFuzzy.
  // For kAnd: how many other words may lie between the words of its children, and whether these
  // must be in order.
  std::optional<uint32_t> slop = {};
  bool in_order = false;
  int scored = -1;  // Numbers the clauses that add to a score, from 0.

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

// A distance that a query yields under a name.
struct YieldedDistance {
  Clause range;  // A kVectorRange. For KNN, its radius is infinite.
  std::string name;
};

struct Query {
  Clause filter;
  std::optional<Nearest> nearest;
  std::vector<YieldedDistance> distances;  // With `nearest`, exactly one.
  size_t scored_clauses = 0;
};

// The options that decide what the text of a query means.
struct Syntax {
  Parameters parameters;
  size_t dialect = 1;
  bool verbatim = false;         // Words do not match by their stems.
  std::string language;          // For stems. Empty: that of the index.
  std::vector<uint16_t> fields;  // The fields of the words without one. Empty: all TEXT fields.
  std::optional<uint32_t> slop;  // These are the defaults of each intersection.
  bool in_order = false;
  bool scores_tags = true;  // Otherwise TAG clauses only filter.
  ParseLimits limits;
};

// Returns "@" and the name, escaped for the text of a query.
std::string QuoteField(std::string_view name);
// Returns the text of FT.EXPLAIN, which has a line for each clause.
Result<std::string> Explain(const Schema& schema, const Query& query, const ParseLimits& limits);

// Scales a vector to the length 1, unless it is zero.
void Normalize(std::span<float> vector);

Result<Query> ParseQuery(const Schema& schema, std::string_view text, const Syntax& syntax);

}  // namespace kiwi::search
