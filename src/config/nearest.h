// Guesses which name a user has mistyped.
#pragma once

#include <algorithm>
#include <cstddef>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/text.h"

namespace kiwi::config {

// Finds the candidate name that is most similar to `wanted`, considering only names that are close
// enough for the difference to be a typo.
class Nearest {
 public:
  explicit Nearest(std::string_view wanted)
      : wanted_(AsciiLower(wanted.substr(0, 64))),
        best_(std::clamp<size_t>(wanted_.size() / 3, 2, kDistanceMax) + 1) {}

  // Among equally similar names, the first one offered wins.
  void Offer(std::string_view name, std::string_view shown) {
    const size_t distance = Distance(wanted_, name);
    if (distance >= best_) return;
    best_ = distance;
    name_ = shown;
  }
  // Returns the `shown` text of the best name, or an empty string if no name is close.
  std::string Take() { return std::move(name_); }

 private:
  // A limit that grew with the length would let a shared section pass for a similar name.
  static constexpr size_t kDistanceMax = 5;

  // Returns the Levenshtein distance.
  static size_t Distance(std::string_view a, std::string_view b) {
    std::vector<size_t> row(b.size() + 1);
    for (size_t j = 0; j <= b.size(); ++j) row[j] = j;
    for (size_t i = 1; i <= a.size(); ++i) {
      size_t diagonal = row[0];
      row[0] = i;
      for (size_t j = 1; j <= b.size(); ++j) {
        const size_t changed = diagonal + (a[i - 1] == b[j - 1] ? 0 : 1);
        diagonal = row[j];
        row[j] = std::min({row[j] + 1, row[j - 1] + 1, changed});
      }
    }
    return row[b.size()];
  }

  std::string wanted_;
  size_t best_;
  std::string name_;
};

}  // namespace kiwi::config
