#include "search/index/hits.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <cmath>
#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <tuple>
#include <utility>
#include <variant>
#include <vector>

#include "base/coding.h"

namespace kiwi::search {
namespace {

// The flags of an encoded hit.
constexpr uint8_t kHasDistance = 1;
constexpr uint8_t kHasSortNumber = 2;
constexpr uint8_t kHasSortText = 4;

bool SortsBefore(const SortOrder& order, const Hit& a, const Hit& b) {
  if (a.sort_key == b.sort_key) return a.key < b.key;
  if (a.sort_key.index() != b.sort_key.index()) return a.sort_key.index() > b.sort_key.index();
  return (a.sort_key < b.sort_key) != order.descending;
}

}  // namespace

bool RanksBefore(const Request& request, const Hit& a, const Hit& b) {
  if (request.query.nearest) return std::tie(a.distance, a.key) < std::tie(b.distance, b.key);
  if (request.sort) return SortsBefore(*request.sort, a, b);
  return std::tie(b.score, a.key) < std::tie(a.score, b.key);
}

void KeepBest(const Request& request, size_t count, std::vector<Hit>* hits) {
  const auto is_before = [&](const Hit& a, const Hit& b) { return RanksBefore(request, a, b); };
  if (count < hits->size()) {
    std::ranges::nth_element(*hits, hits->begin() + static_cast<ptrdiff_t>(count), is_before);
    hits->resize(count);
  }
  std::ranges::sort(*hits, is_before);
}

Page MakePage(const Request& request, std::vector<Hit> hits, size_t matches) {
  KeepBest(request, request.depth(), &hits);
  if (!request.keeps_order()) {
    std::ranges::sort(hits,
                      [&](const Hit& a, const Hit& b) { return SortsBefore(*request.sort, a, b); });
  }
  hits.erase(hits.begin(),
             hits.begin() + static_cast<ptrdiff_t>(std::min(request.offset, hits.size())));
  hits.resize(std::min(request.limit, hits.size()));
  if (request.query.nearest) matches = std::min(matches, request.query.nearest->k);
  return {matches, std::move(hits)};
}

std::optional<std::string> SortKeyText(const Request& request, const Hit& hit) {
  if (const auto* text = std::get_if<std::string>(&hit.sort_key)) return "$" + *text;
  const double* const number = std::get_if<double>(&hit.sort_key);
  if (number == nullptr || !request.sort) return std::nullopt;
  // RediSearch reports a number as a string if it comes from loading the whole hash.
  const bool is_loaded = !request.schema->on_json && !request.returned && !request.no_content &&
                         request.sort->field &&
                         !request.schema->fields[*request.sort->field].sortable;
  return is_loaded ? fmt::format("${}", *number) : fmt::format("#{:.17g}", *number);
}

void EncodeHit(const Hit& hit, std::string* out) {
  const auto* const number = std::get_if<double>(&hit.sort_key);
  const auto* const text = std::get_if<std::string>(&hit.sort_key);
  PutFixed<uint8_t>(out, (hit.distance ? kHasDistance : 0) | (number ? kHasSortNumber : 0) |
                             (text ? kHasSortText : 0));
  PutLengthPrefixed(out, hit.key);
  PutFixed(out, hit.score);
  if (hit.distance) PutFixed(out, *hit.distance);
  if (number) PutFixed(out, *number);
  if (text) PutLengthPrefixed(out, *text);
}

bool DecodeHit(std::string_view* in, Hit* hit) {
  // NaN has no place in the order of hits.
  const auto get_number = [&](auto* number) {
    return GetFixed(in, number) && !std::isnan(*number);
  };
  *hit = {};
  uint8_t flags = 0;
  std::string_view text;
  if (!GetFixed(in, &flags) || !GetLengthPrefixed(in, &text) || !get_number(&hit->score))
    return false;
  hit->key = text;
  if ((flags & kHasDistance) != 0 && !get_number(&hit->distance.emplace())) return false;
  if ((flags & kHasSortNumber) != 0) return get_number(&hit->sort_key.emplace<double>());
  if ((flags & kHasSortText) == 0) return true;
  if (!GetLengthPrefixed(in, &text)) return false;
  hit->sort_key = std::string(text);
  return true;
}

}  // namespace kiwi::search
