// Redis's glob patterns, as KEYS, SCAN, PSUBSCRIBE and CONFIG GET take them:
//   *      any bytes, none included          ?       exactly one byte
//   [ab]   one of them                       [^ab]   one that is none of them
//   [a-c]  a range, in either direction      \x      x itself
// Patterns match bytes, not characters. An unterminated class extends to the end of the pattern,
// "[]" matches nothing, and a backslash at the very end stands for itself.
#pragma once

#include <string_view>

namespace kiwi {

// Returns true if the pattern matches all of `text`. Backtracks only to the last star, so the cost
// is at most |pattern| * |text|, even for "a*a*a*a*b". Most patterns take a few steps per byte.
// Steps beyond that are added to *excess, and such a match gives up and returns false after ten
// million steps.
bool GlobMatch(std::string_view pattern, std::string_view text, bool ignore_case = false,
               size_t* excess = nullptr);

// Returns true if the pattern matches everything ("*"), so that callers can skip matching.
inline bool GlobMatchesAll(std::string_view pattern) {
  return !pattern.empty() && pattern.find_first_not_of('*') == std::string_view::npos;
}

// Returns true if the pattern matches only itself: it has no *, ?, [ or backslash.
inline bool GlobIsLiteral(std::string_view pattern) {
  return pattern.find_first_of("*?[\\") == std::string_view::npos;
}

}  // namespace kiwi
