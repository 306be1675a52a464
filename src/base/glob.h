// Redis's glob patterns, as used by KEYS, SCAN, PSUBSCRIBE and CONFIG GET:
//
//   *      zero or more bytes                ?       exactly one byte
//   [ab]   one of the listed bytes           [^ab]   any byte that is not listed
//   [a-c]  a range, in either direction      \x      x itself
//
// Patterns match bytes, not characters. An unterminated class extends to the end of the pattern,
// "[]" matches nothing, and a backslash at the very end stands for itself.
#pragma once

#include <string_view>

namespace kiwi {

// Returns true if the pattern matches all of `text`. Backtracks only to the last star, so the cost
// is at most |pattern| * |text|, even for "a*a*a*a*b".
//
// A typical match takes a few steps per byte. Any steps beyond that allowance are added to *excess.
// A match that exceeds both the allowance and ten million steps is abandoned, and returns false.
bool GlobMatch(std::string_view pattern, std::string_view text, bool ignore_case = false,
               size_t* excess = nullptr);

// Returns true if the pattern ends with a star and matches `prefix`, so that it matches every text
// that begins with `prefix`.
bool GlobMatchesPrefix(std::string_view pattern, std::string_view prefix);

// Returns true if the pattern matches everything ("*"), so that callers can skip matching.
inline bool GlobMatchesAll(std::string_view pattern) {
  return !pattern.empty() && pattern.find_first_not_of('*') == std::string_view::npos;
}

// Returns true if the pattern matches only itself: it has no *, ?, [ or backslash.
inline bool GlobIsLiteral(std::string_view pattern) {
  return pattern.find_first_of("*?[\\") == std::string_view::npos;
}

}  // namespace kiwi
