// Hits are ranked matches. They do not refer to their segments, so those of several segments or
// shards can be merged.
#pragma once

#include <cstddef>
#include <optional>
#include <string>
#include <string_view>
#include <variant>
#include <vector>

#include "search/index/bitmap.h"
#include "search/language/request.h"

namespace kiwi::search {

struct Hit {
  size_t memory_bytes() const {
    const auto* const text = std::get_if<std::string>(&sort_key);
    return sizeof(Hit) + key.size() + (text != nullptr ? text->size() : 0);
  }

  std::string key;
  double score = 0;
  std::optional<float> distance;
  // The value for SORTBY. A document without one comes last in both directions.
  std::variant<std::monostate, double, std::string> sort_key;

  // Local fields, which are not encoded.
  DocId doc = 0;      // Its number in its segment.
  size_t origin = 0;  // For the caller, to find what it keeps for this hit.
};

// The order of hits is by distance for KNN, otherwise by SORTBY, otherwise by descending score.
// Equal ranks are in the order of keys.
bool RanksBefore(const Request& request, const Hit& a, const Hit& b);
// Sorts hits, best first, and keeps at most `count`.
void KeepBest(const Request& request, size_t count, std::vector<Hit>* hits);

struct Page {
  size_t total = 0;  // The first number of the reply.
  std::vector<Hit> hits;
};

// Applies KNN's k, SORTBY and LIMIT. `hits` may be in any order, and must include the best
// request.depth() of all `matches`, which is the sum of Matches::count over segments and shards.
Page MakePage(const Request& request, std::vector<Hit> hits, size_t matches);

// Returns the text for WITHSORTKEYS, or nullopt for a null reply.
std::optional<std::string> SortKeyText(const Request& request, const Hit& hit);

// The form in which shards exchange hits. DecodeHit advances *in, and checks untrusted bytes.
void EncodeHit(const Hit& hit, std::string* out);
[[nodiscard]] bool DecodeHit(std::string_view* in, Hit* hit);

}  // namespace kiwi::search
