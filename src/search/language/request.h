// The arguments of FT.SEARCH that follow the index's name.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "keyspace/json/path.h"
#include "search/language/query.h"
#include "search/language/schema.h"

namespace kiwi::search {

inline constexpr size_t kResultsEndMax = 1'000'000;  // Bounds the offset plus the count of LIMIT.
inline constexpr int64_t kDefaultTimeoutMs = 5'000;

// One item of RETURN, other than the distance.
struct ReturnedField {
  std::string name;                        // The name in the reply.
  std::string identifier;                  // The field of a hash, or the text of `path`.
  std::shared_ptr<const json::Path> path;  // Set for ON JSON.
};

struct SortOrder {
  std::optional<size_t> field;  // A position in the schema, or unset for the distance.
  bool descending = false;
};

// Does not refer to the arguments. Any number of threads may use it at once.
struct Request {
  // Returns how many of the best hits MakePage needs (search/index/hits.h).
  size_t depth() const;
  // Returns true if the page is among the first depth() hits in their order, at `offset`. Otherwise
  // SORTBY reorders the nearest neighbours, and any of them may be on the page.
  bool keeps_order() const;

  std::shared_ptr<const Schema> schema;
  Query query;

  bool no_content = false;  // Also set by RETURN 0.
  bool with_scores = false;
  bool with_sort_keys = false;
  std::optional<std::vector<ReturnedField>> returned;  // Unset for the whole document.
  std::vector<std::string> distance_names;             // The names that return the distance.
  std::optional<SortOrder> sort;
  size_t offset = 0;
  size_t limit = 10;
  int64_t timeout_ms = kDefaultTimeoutMs;  // TIMEOUT 0 is stored as a day.
};

// `args` begins with the query. Takes time linear in the arguments.
Result<Request> ParseRequest(std::shared_ptr<const Schema> schema,
                             std::span<const std::string_view> args);

}  // namespace kiwi::search
