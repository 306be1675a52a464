#include "script/pattern.h"

#include <cctype>

namespace kiwi::script {
namespace {

constexpr int64_t kStepCost = 3;  // in VM instructions

unsigned char Byte(char c) { return static_cast<unsigned char>(c); }

// Matches a class such as %a. An upper-case letter means the complement.
bool InClass(char c, char letter) {
  const int byte = Byte(c);
  bool in = false;
  switch (std::tolower(Byte(letter))) {
    case 'a':
      in = std::isalpha(byte) != 0;
      break;
    case 'c':
      in = std::iscntrl(byte) != 0;
      break;
    case 'd':
      in = std::isdigit(byte) != 0;
      break;
    case 'l':
      in = std::islower(byte) != 0;
      break;
    case 'p':
      in = std::ispunct(byte) != 0;
      break;
    case 's':
      in = std::isspace(byte) != 0;
      break;
    case 'u':
      in = std::isupper(byte) != 0;
      break;
    case 'w':
      in = std::isalnum(byte) != 0;
      break;
    case 'x':
      in = std::isxdigit(byte) != 0;
      break;
    case 'z':
      in = byte == 0;
      break;
    default:
      return letter == c;
  }
  return std::isupper(Byte(letter)) ? !in : in;
}

}  // namespace

bool IsPlain(std::string_view pattern) {
  return pattern.find_first_of("^$*+?.([%-") == std::string_view::npos;
}

bool PatternMatch::MatchAt(size_t at, size_t* end) {
  level_ = 0;
  depth_ = 0;
  *end = Match(at, 0);
  return *end != kNone;
}

// Returns the end of the single-character item that begins at p.
size_t PatternMatch::ItemEnd(size_t p) {
  const char first = pattern_[p++];
  if (first == '%') {
    return p == pattern_.size() ? Fail("malformed pattern (ends with '%')") : p + 1;
  }
  if (first != '[') return p;
  if (p < pattern_.size() && pattern_[p] == '^') ++p;
  do {  // A leading ']' is a member of the set.
    --steps_left_;
    if (p >= pattern_.size()) return Fail("malformed pattern (missing ']')");
    if (pattern_[p++] == '%') ++p;
  } while (p >= pattern_.size() || pattern_[p] != ']');
  return p + 1;
}

// p is at the '[', last at its ']'.
bool PatternMatch::MatchesSet(char c, size_t p, size_t last) {
  steps_left_ -= static_cast<int64_t>((last - p) / 2);
  bool wanted = true;
  if (pattern_[p + 1] == '^') {
    wanted = false;
    ++p;
  }
  while (++p < last) {
    if (pattern_[p] == '%') {
      if (InClass(c, pattern_[++p])) return wanted;
    } else if (p + 2 < last && pattern_[p + 1] == '-') {
      if (Byte(pattern_[p]) <= Byte(c) && Byte(c) <= Byte(pattern_[p + 2])) return wanted;
      p += 2;
    } else if (pattern_[p] == c) {
      return wanted;
    }
  }
  return !wanted;
}

bool PatternMatch::MatchesItem(size_t s, size_t p, size_t item_end) {
  if (s >= subject_.size()) return false;
  const char c = subject_[s];
  switch (pattern_[p]) {
    case '.':
      return true;
    case '%':
      return InClass(c, pattern_[p + 1]);
    case '[':
      return MatchesSet(c, p, item_end - 1);
    default:
      return pattern_[p] == c;
  }
}

size_t PatternMatch::Match(size_t s, size_t p) {
  if (depth_ >= kDepthMax) return Fail("pattern too complex");
  ++depth_;
  size_t result = kNone;
  for (;;) {
    steps_left_ -= kStepCost;
    if (steps_left_ < 0) break;
    if (p == pattern_.size()) {
      result = s;
      break;
    }
    const char c = pattern_[p];
    const char next = p + 1 < pattern_.size() ? pattern_[p + 1] : '\0';
    if (c == '(') {
      result = next == ')' ? MatchOpened(s, p + 2, Capture::kPosition)
                           : MatchOpened(s, p + 1, Capture::kOpen);
      break;
    }
    if (c == ')') {
      result = MatchClosed(s, p + 1);
      break;
    }
    if (c == '$' && p + 1 == pattern_.size()) {
      result = s == subject_.size() ? s : kNone;
      break;
    }
    if (c == '%' && next == 'b') {
      s = MatchBalanced(s, p + 2);
      if (s == kNone) break;
      p += 4;
      continue;
    }
    if (c == '%' && next == 'f') {
      p += 2;
      if (p >= pattern_.size() || pattern_[p] != '[') {
        result = Fail("missing '[' after '%f' in pattern");
        break;
      }
      const size_t end = ItemEnd(p);
      if (end == kNone) break;
      const char before = s == 0 ? '\0' : subject_[s - 1];
      const char here = s < subject_.size() ? subject_[s] : '\0';
      if (MatchesSet(before, p, end - 1) || !MatchesSet(here, p, end - 1)) break;
      p = end;
      continue;
    }
    if (c == '%' && next >= '0' && next <= '9') {
      s = MatchBackReference(s, next);
      if (s == kNone) break;
      p += 2;
      continue;
    }
    const size_t end = ItemEnd(p);
    if (end == kNone) break;
    const char suffix = end < pattern_.size() ? pattern_[end] : '\0';
    if (suffix == '*' || suffix == '+') {
      result = MatchRepeated(s, p, end, suffix == '+' ? 1 : 0);
      break;
    }
    if (suffix == '-') {
      result = MatchShortest(s, p, end);
      break;
    }
    const bool matches = MatchesItem(s, p, end);
    if (suffix == '?') {
      if (matches) result = Match(s + 1, end + 1);
      if (result != kNone || failed()) break;
      p = end + 1;
      continue;
    }
    if (!matches) break;
    ++s;
    p = end;
  }
  --depth_;
  return failed() ? kNone : result;
}

size_t PatternMatch::MatchRepeated(size_t s, size_t p, size_t item_end, size_t least) {
  size_t count = 0;
  while (steps_left_ >= 0 && MatchesItem(s + count, p, item_end)) ++count;
  steps_left_ -= static_cast<int64_t>(count / 4);
  for (; count + 1 > least; --count) {
    const size_t end = Match(s + count, item_end + 1);
    if (end != kNone || failed()) return end;
    if (count == 0) break;
  }
  return kNone;
}

size_t PatternMatch::MatchShortest(size_t s, size_t p, size_t item_end) {
  for (;; ++s) {
    const size_t end = Match(s, item_end + 1);
    if (end != kNone || failed()) return end;
    if (!MatchesItem(s, p, item_end)) return kNone;
  }
}

size_t PatternMatch::MatchBalanced(size_t s, size_t p) {
  if (p + 1 >= pattern_.size()) return Fail("unbalanced pattern");
  if (s >= subject_.size() || subject_[s] != pattern_[p]) return kNone;
  const char open = pattern_[p];
  const char close = pattern_[p + 1];
  size_t depth = 1;
  for (size_t at = s + 1; at < subject_.size(); ++at) {
    if (subject_[at] == close) {
      if (--depth == 0) {
        steps_left_ -= static_cast<int64_t>((at - s) / 4);
        return at + 1;
      }
    } else if (subject_[at] == open) {
      ++depth;
    }
  }
  steps_left_ -= static_cast<int64_t>((subject_.size() - s) / 4);
  return kNone;
}

size_t PatternMatch::MatchOpened(size_t s, size_t p, ptrdiff_t kind) {
  if (level_ >= kCapturesMax) return Fail("too many captures");
  captures_[static_cast<size_t>(level_++)] = {.begin = s, .size = kind};
  const size_t end = Match(s, p);
  if (end == kNone) --level_;
  return end;
}

size_t PatternMatch::MatchClosed(size_t s, size_t p) {
  int open = level_ - 1;
  while (open >= 0 && captures_[static_cast<size_t>(open)].size != Capture::kOpen) --open;
  if (open < 0) return Fail("invalid pattern capture");
  Capture& capture = captures_[static_cast<size_t>(open)];
  capture.size = static_cast<ptrdiff_t>(s - capture.begin);
  const size_t end = Match(s, p);
  if (end == kNone) capture.size = Capture::kOpen;
  return end;
}

size_t PatternMatch::MatchBackReference(size_t s, char digit) {
  const int index = digit - '1';
  if (index < 0 || index >= level_ || capture(index).size == Capture::kOpen) {
    return Fail("invalid capture index");
  }
  const Capture& referred = capture(index);
  if (referred.size < 0) return kNone;  // a position has no text
  const auto size = static_cast<size_t>(referred.size);
  steps_left_ -= static_cast<int64_t>(size / 16);
  const bool same = subject_.size() - s >= size &&
                    subject_.substr(s, size) == subject_.substr(referred.begin, size);
  return same ? s + size : kNone;
}

}  // namespace kiwi::script
