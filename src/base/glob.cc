#include "base/glob.h"

#include <utility>

namespace kiwi {
namespace {

// GlobMatch gives up on a costly match after this many steps, because the worst case is the product
// of the lengths of the pattern and the text.
constexpr size_t kMaxSteps = 10'000'000;

unsigned char FoldCase(char c, bool ignore_case) {
  const auto byte = static_cast<unsigned char>(c);
  return ignore_case && byte >= 'A' && byte <= 'Z' ? static_cast<unsigned char>(byte + 32) : byte;
}

// Returns true if the byte `text` is in the character class, such as [a-c]. `pattern` starts after
// the '['. Sets *used to the length of the class, including its ']'.
bool ClassMatches(std::string_view pattern, char text, bool ignore_case, size_t* used) {
  const unsigned char wanted = FoldCase(text, ignore_case);
  size_t i = 0;
  const bool negated = !pattern.empty() && pattern[0] == '^';
  if (negated) ++i;
  bool found = false;
  while (i < pattern.size() && pattern[i] != ']') {
    if (pattern[i] == '\\' && i + 1 < pattern.size()) {
      found |= pattern[i + 1] == text;  // Redis compares escaped bytes case-sensitively.
      i += 2;
    } else if (i + 2 < pattern.size() && pattern[i + 1] == '-') {
      unsigned char low = FoldCase(pattern[i], ignore_case);
      unsigned char high = FoldCase(pattern[i + 2], ignore_case);
      if (static_cast<unsigned char>(pattern[i]) > static_cast<unsigned char>(pattern[i + 2])) {
        std::swap(low, high);
      }
      found |= wanted >= low && wanted <= high;
      i += 3;
    } else {
      found |= FoldCase(pattern[i], ignore_case) == wanted;
      ++i;
    }
  }
  *used = i < pattern.size() ? i + 1 : i;
  return found != negated;
}

// Matches one byte against the pattern's first element, which must not be a star. Sets *used to the
// element's length.
bool ElementMatches(std::string_view pattern, char text, bool ignore_case, size_t* used) {
  switch (pattern[0]) {
    case '?':
      *used = 1;
      return true;
    case '[': {
      const bool matches = ClassMatches(pattern.substr(1), text, ignore_case, used);
      ++*used;
      return matches;
    }
    case '\\':
      if (pattern.size() >= 2) {
        *used = 2;
        return FoldCase(pattern[1], ignore_case) == FoldCase(text, ignore_case);
      }
      [[fallthrough]];
    default:
      *used = 1;
      return FoldCase(pattern[0], ignore_case) == FoldCase(text, ignore_case);
  }
}

}  // namespace

bool GlobMatch(std::string_view pattern, std::string_view text, bool ignore_case, size_t* excess) {
  constexpr size_t kNoStar = static_cast<size_t>(-1);
  size_t p = 0;
  size_t t = 0;
  size_t after_star = kNoStar;  // position in the pattern after the latest star
  size_t star_text = 0;         // position in the text where that star's match ends
  size_t steps = 0;
  const size_t usual = 4 * (pattern.size() + text.size());
  bool matches = true;
  while (matches && t < text.size()) {
    size_t used = 0;
    if (p < pattern.size() && pattern[p] == '*') {
      while (p < pattern.size() && pattern[p] == '*') ++p;
      if (p == pattern.size()) break;
      after_star = p;
      star_text = t;
    } else if (p < pattern.size() &&
               ElementMatches(pattern.substr(p), text[t], ignore_case, &used)) {
      p += used;
      ++t;
    } else if (after_star != kNoStar) {
      p = after_star;
      t = ++star_text;
    } else {
      matches = false;
    }
    steps += 1 + used / 16;  // A character class can be long, so its length adds to the cost.
    if (steps > kMaxSteps && steps > usual) matches = false;
  }
  if (excess != nullptr && steps > usual) *excess += steps - usual;
  if (!matches) return false;
  while (p < pattern.size() && pattern[p] == '*') ++p;
  return p == pattern.size();
}

bool GlobMatchesPrefix(std::string_view pattern, std::string_view prefix) {
  // Go by elements, because a star that is escaped or inside a class is no wildcard.
  std::string_view last;
  for (std::string_view rest = pattern; !rest.empty(); rest.remove_prefix(last.size())) {
    size_t used = 1;
    if (rest[0] != '*') ElementMatches(rest, 0, /*ignore_case=*/false, &used);
    last = rest.substr(0, used);
  }
  return last == "*" && GlobMatch(pattern, prefix);
}

}  // namespace kiwi
