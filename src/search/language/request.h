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
#include "search/language/arguments.h"
#include "search/language/query.h"
#include "search/language/schema.h"

namespace kiwi::search {

inline constexpr size_t kResultsEndMax = 1'000'000;  // Bounds the offset plus the count of LIMIT.
// A parsed JSON path or expression takes at most so many times the size of its text.
inline constexpr size_t kParsedBytesPerByte = 100;

inline constexpr char kJsonNumber = '#';
inline constexpr char kJsonText = '$';

// One item of RETURN, other than the distance.
struct ReturnedField {
  std::string name;                        // The name in the reply.
  std::string identifier;                  // The field of a hash, or the text of `path`.
  std::shared_ptr<const json::Path> path;  // Set for ON JSON.
};

// The option HIGHLIGHT.
struct Highlight {
  std::vector<std::string> fields;  // Their names in the reply. Empty: all TEXT fields.
  std::string open = "<b>";
  std::string close = "</b>";
};

enum class Scoring : uint8_t { kStandardBm25, kLegacyBm25, kTfIdf };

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
  std::string scorer = "BM25STD";
  Scoring scoring = Scoring::kStandardBm25;
  std::optional<Highlight> highlight;
  bool all_json_matches = false;  // From dialect 3 on, a path returns the array of its matches.
  // Set by an aggregation. Each returned value of JSON begins with kJsonNumber or kJsonText.
  bool marks_json_types = false;
  bool appends_document = false;  // Set by an aggregation. The whole document follows `returned`.
  std::optional<SortOrder> sort;
  size_t offset = 0;
  size_t limit = 10;
  int64_t timeout_ms = kDefaultTimeoutMs;  // TIMEOUT 0 is stored as a day.
};

// `args` begins with the query. Takes time linear in the arguments.
Result<Request> ParseRequest(std::shared_ptr<const Schema> schema,
                             std::span<const std::string_view> args,
                             const ParseLimits& limits = {});

// --- for the parsers of all commands with a query ---

// Checks the size of the arguments, and reserves the memory for the options' copies of them.
Status AdmitArguments(std::span<const std::string_view> args, const ParseLimits& limits);
// Reads the values of an option that these commands share. Returns false for any other option.
Result<bool> ParseQueryOption(const std::string& option, Arguments& args, Request* request,
                              Syntax* syntax);
// Sets `request->scoring`. Call this only if scores affect the reply, because libraries also name
// scorers in queries that need none.
Status ResolveScorer(Request* request);
// Sets `request->query`.
Status SetQuery(std::string_view text, const Syntax& syntax, Request* request);
// Fails if `source` is a path whose patterns are malformed or too costly. Call this before passing
// a client's text to ResolveReturned.
Status CheckPatterns(const Schema& schema, std::string_view source, const ParseLimits& limits);
// Returns nullopt if `source` cannot name anything in a document.
std::optional<ReturnedField> ResolveReturned(const std::shared_ptr<const Schema>& schema,
                                             std::string_view source, std::string_view name);

}  // namespace kiwi::search
