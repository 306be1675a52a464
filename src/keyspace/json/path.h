// Paths select values from a document.
//
// A JSONPath begins with "$" and follows RFC 9535, without match() and search(). As in Redis, a dot
// may precede a bracket, and a name after a dot may contain more characters, as in "$.[0].a-b".
// A filter may also test a string with =~, if the meter allows patterns.
// Every other path is a legacy path, which omits the "$" or the "$.", and in which "." is the root.
#pragma once

#include <cstdint>
#include <optional>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "keyspace/json/meter.h"
#include "keyspace/json/query.h"
#include "keyspace/json/value.h"

namespace kiwi::json {

// A selected value and its place. It points into the document.
struct Match {
  Value value;
  uint32_t name_bytes = 0;  // The packed size of the name that precedes a member's value.
  int depth = 0;            // The number of containers around the value.
};

// These look only at the text, which may be malformed.
bool IsLegacyPath(std::string_view text);
inline bool IsRootPath(std::string_view text) { return text == "$" || text == "."; }
// Returns true only if the path has at most one match. May return false for such a path too.
bool IsPlainPath(std::string_view text);
inline bool MayHavePattern(std::string_view text) {
  return text.find("=~") != std::string_view::npos;
}

// A parsed path, which does not refer to its text. Any number of threads may use it at once.
class Path {
 public:
  // Fails for a malformed path, and for more than 64 levels of filters and parentheses.
  static Result<Path> Parse(std::string_view text, Meter& meter);

  // Returns true if the path consists only of single names and indexes.
  bool is_singular() const { return query_.is_singular(); }
  // For a singular path: returns the name that it ends with, if it does.
  std::optional<std::string_view> last_name() const;

  // Returns the matches in the order of RFC 9535. A value may match more than once. The list stays
  // charged to the meter, and is incomplete if the meter runs out.
  std::vector<Match> Select(Value root, Meter& meter) const;
  // For a singular path other than the root: returns the match without the last name or index.
  std::optional<Match> SelectParent(Value root, Meter& meter) const;

 private:
  Query query_;
};

}  // namespace kiwi::json
