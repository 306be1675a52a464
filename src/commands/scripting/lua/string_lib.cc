// Lua's string library. Pattern matching is reimplemented so that it can be interrupted, and
// string.format so that it is portable. The other functions come from Lua itself.
#include <algorithm>
#include <array>
#include <cctype>
#include <cstddef>
#include <cstdint>
#include <cstdio>
#include <cstring>
#include <string>
#include <string_view>

#include "commands/scripting/lua/runtime.h"

namespace kiwi::lua {
namespace {

// --- patterns ---
//
// A matcher for Lua patterns that counts its steps, because backtracking can take exponential time.

class PatternMatch {
 public:
  static constexpr int kCapturesMax = 32;

  struct Capture {
    static constexpr ptrdiff_t kPosition = -2;  // a position capture, "()"
    static constexpr ptrdiff_t kOpen = -1;
    size_t begin = 0;
    ptrdiff_t size = 0;
  };

  // Gives up after `steps_max` steps; see out_of_steps().
  PatternMatch(std::string_view subject, std::string_view pattern, int64_t steps_max)
      : subject_(subject), pattern_(pattern), steps_left_(steps_max) {}

  // Matches exactly at `at`, ignoring the pattern's anchor. On success, sets *end to the end of the
  // match.
  bool MatchAt(size_t at, size_t* end);

  // The text of the error, if the pattern is malformed; null otherwise.
  const char* error() const { return error_; }
  bool out_of_steps() const { return steps_left_ < 0; }
  int64_t steps_left() const { return steps_left_; }
  void set_steps_left(int64_t steps) { steps_left_ = steps; }
  int captures() const { return level_; }
  const Capture& capture(int i) const { return captures_[static_cast<size_t>(i)]; }

 private:
  static constexpr size_t kNone = static_cast<size_t>(-1);
  static constexpr int kDepthMax = 200;

  size_t Fail(const char* error) {
    error_ = error;
    return kNone;
  }
  bool failed() const { return error_ != nullptr || steps_left_ < 0; }

  size_t Match(size_t s, size_t p);
  size_t ItemEnd(size_t p);
  bool MatchesItem(size_t s, size_t p, size_t item_end);
  bool MatchesSet(char c, size_t p, size_t last);
  size_t MatchRepeated(size_t s, size_t p, size_t item_end, size_t least);
  size_t MatchShortest(size_t s, size_t p, size_t item_end);
  size_t MatchBalanced(size_t s, size_t p);
  size_t MatchOpened(size_t s, size_t p, ptrdiff_t kind);
  size_t MatchClosed(size_t s, size_t p);
  size_t MatchBackReference(size_t s, char digit);

  const std::string_view subject_;
  const std::string_view pattern_;
  int64_t steps_left_;
  const char* error_ = nullptr;
  int level_ = 0;
  int depth_ = 0;
  std::array<Capture, kCapturesMax> captures_;
};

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

// Returns true if the pattern has no special characters.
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

// Returns true if `c` matches the character set whose '[' is at pattern_[p] and whose ']' is at
// pattern_[last].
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
  if (referred.size < 0) return kNone;  // a position capture has no text to match
  const auto size = static_cast<size_t>(referred.size);
  steps_left_ -= static_cast<int64_t>(size / 16);
  const bool same = subject_.size() - s >= size &&
                    subject_.substr(s, size) == subject_.substr(referred.begin, size);
  return same ? s + size : kNone;
}

// --- string.format ---
//
// Lua's own version casts numbers to integers, and the result of an out-of-range cast depends on
// the processor: `%x` of -1 is ffffffffffffffff on x86-64, and 0 on ARM. This version gives the
// x86-64 result everywhere.

// Consumes the flags, width and precision of a conversion, and returns them with a leading %.
std::string TakeModifiers(lua_State* L, std::string_view* format) {
  constexpr std::string_view kConversionFlags = "-+ #0";
  size_t end = 0;
  const auto skip = [&](std::string_view characters) {
    const size_t begin = end;
    end = std::min(format->find_first_not_of(characters, begin), format->size());
    return end - begin;
  };
  if (skip(kConversionFlags) > kConversionFlags.size()) {
    luaL_error(L, "invalid format (repeated flags)");
  }
  size_t digits = skip("0123456789");
  if (format->substr(end).starts_with('.')) {
    ++end;
    digits = std::max(digits, skip("0123456789"));
  }
  if (digits > 2) luaL_error(L, "invalid format (width or precision too long)");
  std::string modifiers = "%" + std::string(format->substr(0, end));
  format->remove_prefix(end);
  return modifiers;
}

// Appends `value`, printed with a printf conversion. As in Lua, the text ends at its first NUL.
template <typename Value>
void AppendPrinted(const std::string& conversion, Value value, std::string* out) {
  std::array<char, 512> text;  // Fits the longest result: 1e308 printed with %99.99f.
  std::snprintf(text.data(), text.size(), conversion.c_str(), value);
  out->append(text.data());
}

void AppendLuaLiteral(std::string_view text, std::string* out) {
  out->push_back('"');
  for (const char c : text) {
    if (c == '\r') {
      out->append("\\r");
    } else if (c == '\0') {
      out->append("\\000");
    } else {
      if (c == '"' || c == '\\' || c == '\n') out->push_back('\\');
      out->push_back(c);
    }
  }
  out->push_back('"');
}

unsigned long long TruncateToUnsigned(double number) {
  if (number >= 0x1.0p64) return 0;
  if (number >= 0x1.0p63) return static_cast<unsigned long long>(number);
  return static_cast<unsigned long long>(TruncateToInt64(number));
}

void AppendConverted(lua_State* L, int argument, const std::string& modifiers, char kind,
                     std::string* out) {
  const auto is = [kind](std::string_view kinds) { return kinds.find(kind) != kinds.npos; };
  if (is("di")) {
    const long long number = TruncateToInt64(luaL_checknumber(L, argument));
    AppendPrinted(modifiers + "ll" + kind, number, out);
  } else if (is("ouxX")) {
    AppendPrinted(modifiers + "ll" + kind, TruncateToUnsigned(luaL_checknumber(L, argument)), out);
  } else if (is("eEfgG")) {
    AppendPrinted(modifiers + kind, CanonicalNumber(luaL_checknumber(L, argument)), out);
  } else if (kind == 'c') {
    const double number = luaL_checknumber(L, argument);
    AppendPrinted(modifiers + kind, std::abs(number) < 0x1.0p31 ? static_cast<int>(number) : 0,
                  out);
  } else if (kind == 'q') {
    AppendLuaLiteral(CheckString(L, argument), out);
  } else if (kind == 's') {
    const std::string_view text = CheckString(L, argument);
    if (text.size() >= 100 && modifiers.find('.') == std::string::npos) {
      out->append(text);
    } else {
      AppendPrinted(modifiers + kind, text.data(), out);
    }
  } else {
    luaL_error(L, "invalid option '%%%c' to 'format'", kind);
  }
}

int FormatString(lua_State* L) {
  std::string_view format = CheckString(L, 1);
  Charge(L, static_cast<int64_t>(format.size() / 4));
  std::string out;
  int argument = 1;
  for (size_t at = format.find('%'); at != std::string_view::npos; at = format.find('%')) {
    out.append(format.substr(0, at));
    format.remove_prefix(at + 1);
    if (format.starts_with('%')) {
      out.push_back('%');
    } else {
      if (++argument > lua_gettop(L)) return luaL_argerror(L, argument, "no value");
      const std::string modifiers = TakeModifiers(L, &format);
      const size_t before = out.size();
      AppendConverted(L, argument, modifiers, format.empty() ? '\0' : format.front(), &out);
      const auto bytes = static_cast<int64_t>(out.size() - before);
      Charge(L, kNumberTextWork + bytes / 2);
      // Digits beyond the precision of a double need arithmetic on long integers.
      if (bytes > 32 && lua_type(L, argument) == LUA_TNUMBER) Surcharge(L, 4 * bytes);
      CheckBuffer(L, out.size());
    }
    format.remove_prefix(1);
  }
  PushString(L, out.append(format));
  return 1;
}

// --- the library ---

// Charges the script for the steps that `match` has taken, and raises the match's error, if any.
void Finish(lua_State* L, const PatternMatch& match) {
  HeapState& heap = HeapOf(L);
  heap.budget = match.steps_left();
  if (match.out_of_steps()) Charge(L, 0);
  if (match.error() != nullptr) luaL_error(L, "%s", match.error());
}

void PushCapture(lua_State* L, const PatternMatch& match, std::string_view subject, int i,
                 size_t begin, size_t end) {
  if (i >= match.captures()) {
    if (i != 0) luaL_error(L, "invalid capture index");
    return PushString(L, subject.substr(begin, end - begin));
  }
  const PatternMatch::Capture& capture = match.capture(i);
  if (capture.size == PatternMatch::Capture::kOpen) luaL_error(L, "unfinished capture");
  if (capture.size == PatternMatch::Capture::kPosition) {
    return lua_pushinteger(L, static_cast<lua_Integer>(capture.begin) + 1);
  }
  PushString(L, subject.substr(capture.begin, static_cast<size_t>(capture.size)));
}

// Pushes the captures and returns their number. If there are none and `whole` is set, pushes the
// whole match instead.
int PushCaptures(lua_State* L, const PatternMatch& match, std::string_view subject, bool whole,
                 size_t begin, size_t end) {
  const int count = match.captures() == 0 && whole ? 1 : match.captures();
  luaL_checkstack(L, count, "too many captures");
  for (int i = 0; i < count; ++i) PushCapture(L, match, subject, i, begin, end);
  return count;
}

size_t StartArg(lua_State* L, int argument, size_t size) {
  ptrdiff_t start = luaL_optinteger(L, argument, 1);
  if (start < 0) start = std::max<ptrdiff_t>(start + static_cast<ptrdiff_t>(size) + 1, 0);
  return std::min(static_cast<size_t>(std::max<ptrdiff_t>(start - 1, 0)), size);
}

// Returns the position of `text` at or after `from`, or npos. Takes linear time, unlike
// std::string_view::find.
size_t FindPlain(std::string_view subject, std::string_view text, size_t from) {
  const void* const found =
      memmem(subject.data() + from, subject.size() - from, text.data(), text.size());
  return found == nullptr ? std::string_view::npos
                          : static_cast<size_t>(static_cast<const char*>(found) - subject.data());
}

// Returns a pattern argument, cut at its first NUL because Lua 5.1 patterns end there.
std::string_view CheckPattern(lua_State* L, int argument) {
  const std::string_view text = CheckString(L, argument);
  if (Follows(L, keyspace::old::kOwnLuaCorners)) return text;
  Charge(L, static_cast<int64_t>(text.size() / 16));
  return UpToNul(text);
}

int FindOrMatch(lua_State* L, bool find) {
  const std::string_view subject = CheckString(L, 1);
  std::string_view pattern = CheckPattern(L, 2);
  size_t at = StartArg(L, 3, subject.size());
  const std::string_view text = StringAt(L, 2);
  Charge(L, static_cast<int64_t>(text.size() / 2));
  if (find && (lua_toboolean(L, 4) != 0 || IsPlain(pattern))) {
    const size_t found = FindPlain(subject, text, at);
    Charge(L, static_cast<int64_t>((std::min(found, subject.size()) - at) / 8));
    if (found == std::string_view::npos) {
      lua_pushnil(L);
      return 1;
    }
    lua_pushinteger(L, static_cast<lua_Integer>(found) + 1);
    lua_pushinteger(L, static_cast<lua_Integer>(found + text.size()));
    return 2;
  }
  const bool anchored = pattern.starts_with('^');
  if (anchored) pattern.remove_prefix(1);
  PatternMatch match(subject, pattern, HeapOf(L).budget);
  for (;; ++at) {
    size_t end = 0;
    if (match.MatchAt(at, &end)) {
      Finish(L, match);
      if (!find) return PushCaptures(L, match, subject, /*whole=*/true, at, end);
      lua_pushinteger(L, static_cast<lua_Integer>(at) + 1);
      lua_pushinteger(L, static_cast<lua_Integer>(end));
      return 2 + PushCaptures(L, match, subject, /*whole=*/false, at, end);
    }
    if (anchored || at >= subject.size() || match.error() != nullptr || match.out_of_steps()) break;
  }
  Finish(L, match);
  lua_pushnil(L);
  return 1;
}

int Find(lua_State* L) { return FindOrMatch(L, true); }
int Match(lua_State* L) { return FindOrMatch(L, false); }

// The iterator that string.gmatch returns. Its upvalues are the subject, the pattern and the next
// position.
int NextMatch(lua_State* L) {
  const std::string_view subject = StringAt(L, lua_upvalueindex(1));
  const std::string_view pattern = StringAt(L, lua_upvalueindex(2));
  PatternMatch match(subject, pattern, HeapOf(L).budget);
  for (auto at = static_cast<size_t>(lua_tointeger(L, lua_upvalueindex(3))); at <= subject.size();
       ++at) {
    size_t end = 0;
    if (match.MatchAt(at, &end)) {
      Finish(L, match);
      lua_pushinteger(L, static_cast<lua_Integer>(end == at ? end + 1 : end));
      lua_replace(L, lua_upvalueindex(3));
      return PushCaptures(L, match, subject, /*whole=*/true, at, end);
    }
    if (match.error() != nullptr || match.out_of_steps()) break;
  }
  Finish(L, match);
  return 0;
}

int MatchAll(lua_State* L) {
  CheckString(L, 1);
  const std::string_view pattern = CheckPattern(L, 2);
  if (!Follows(L, keyspace::old::kOwnLuaCorners)) {
    PushString(L, pattern);
    lua_replace(L, 2);
  }
  lua_settop(L, 2);
  lua_pushinteger(L, 0);
  lua_pushcclosure(L, NextMatch, 3);
  return 1;
}

// Appends the replacement string, with its %n references expanded.
void AppendExpanded(lua_State* L, const PatternMatch& match, std::string_view subject, size_t begin,
                    size_t end, std::string* out) {
  const std::string_view text = StringAt(L, 3);
  Charge(L, static_cast<int64_t>(text.size() / 2));
  for (size_t i = 0; i < text.size() && HeapOf(L).Allows(out->size()); ++i) {
    if (text[i] != '%') {
      out->push_back(text[i]);
      continue;
    }
    const char c = ++i < text.size() ? text[i] : '\0';
    if (c < '0' || c > '9') {
      out->push_back(c);
    } else if (c == '0') {
      Charge(L, static_cast<int64_t>((end - begin) / 16));
      out->append(subject.substr(begin, end - begin));
    } else {
      PushCapture(L, match, subject, c - '1', begin, end);
      out->append(StringAt(L, -1));
      lua_pop(L, 1);
    }
  }
}

void AppendReplacement(lua_State* L, int type, const PatternMatch& match, std::string_view subject,
                       size_t begin, size_t end, std::string* out) {
  if (type == LUA_TSTRING || type == LUA_TNUMBER) {
    return AppendExpanded(L, match, subject, begin, end, out);
  }
  const HeldBuffer held(L, *out);
  if (type == LUA_TFUNCTION) {
    lua_pushvalue(L, 3);
    lua_call(L, PushCaptures(L, match, subject, /*whole=*/true, begin, end), 1);
  } else {
    PushCapture(L, match, subject, 0, begin, end);
    lua_gettable(L, 3);
  }
  if (!lua_toboolean(L, -1)) {
    out->append(subject.substr(begin, end - begin));
  } else if (!lua_isstring(L, -1)) {
    luaL_error(L, "invalid replacement value (a %s)", luaL_typename(L, -1));
  } else {
    out->append(StringAt(L, -1));
  }
  lua_pop(L, 1);
}

int Replace(lua_State* L) {
  const std::string_view subject = CheckString(L, 1);
  std::string_view pattern = CheckPattern(L, 2);
  const int type = lua_type(L, 3);
  luaL_argcheck(
      L, type == LUA_TNUMBER || type == LUA_TSTRING || type == LUA_TFUNCTION || type == LUA_TTABLE,
      3, "string/function/table expected");
  const bool anchored = pattern.starts_with('^');
  if (anchored) pattern.remove_prefix(1);
  const lua_Integer most =
      AsCInt(L, luaL_optinteger(L, 4, static_cast<lua_Integer>(subject.size()) + 1));
  std::string out;
  lua_Integer count = 0;
  size_t at = 0;
  PatternMatch match(subject, pattern, 0);
  while (count < most) {
    match.set_steps_left(HeapOf(L).budget);  // A callback may have used part of the budget.
    size_t end = 0;
    const bool found = match.MatchAt(at, &end);
    Finish(L, match);
    if (found) {
      ++count;
      const size_t before = out.size();
      AppendReplacement(L, type, match, subject, at, end, &out);
      Charge(L, static_cast<int64_t>((out.size() - before) / 16));
      CheckBuffer(L, out.size());
    }
    if (found && end > at) {
      at = end;
    } else if (at < subject.size()) {
      out.push_back(subject[at++]);
    } else {
      break;
    }
    if (anchored) break;
  }
  if (at < subject.size()) out.append(subject.substr(at));
  Charge(L, static_cast<int64_t>(out.size() / 16));
  PushString(L, out);
  lua_pushinteger(L, count);
  return 2;
}

int Repeat(lua_State* L) {
  const std::string_view text = CheckString(L, 1);
  const lua_Integer count = luaL_checkinteger(L, 2);
  if (count <= 0 || text.empty()) {
    lua_pushliteral(L, "");
    return 1;
  }
  if (static_cast<size_t>(count) > Heap::kBytes / text.size()) luaL_error(L, "not enough memory");
  Charge(L, static_cast<int64_t>(text.size()) * count / 16);
  const size_t size = text.size() * static_cast<size_t>(count);
  CheckBuffer(L, size);
  std::string out(text);
  out.reserve(size);
  while (out.size() < size) out.append(out, 0, size - out.size());
  PushString(L, out);
  return 1;
}

// Wraps a standard Lua function, which is passed as the upvalue: calls it, and charges for the size
// of its result.
int ChargeResult(lua_State* L) {
  const int results = lua_tocfunction(L, lua_upvalueindex(1))(L);
  Charge(L, static_cast<int64_t>(lua_objlen(L, -1) / 2));
  return results;
}

// Implements string.dump. Returns only Lua's signature bytes, so that no bytecode leaves the
// interpreter.
int Dump(lua_State* L) {
  luaL_checktype(L, 1, LUA_TFUNCTION);
  if (lua_iscfunction(L, 1) && !Follows(L, keyspace::old::kOwnLuaCorners))
    return luaL_error(L, "unable to dump given function");
  lua_pushliteral(L, LUA_SIGNATURE);
  return 1;
}

constexpr luaL_Reg kStringFunctions[] = {
    {"find", Find},      {"match", Match},         {"gmatch", MatchAll},
    {"gfind", MatchAll}, {"gsub", Replace},        {"rep", Repeat},
    {"dump", Dump},      {"format", FormatString}, {nullptr, nullptr}};

}  // namespace

void OpenString(lua_State* L) {
  OpenStandard(L, "string");
  SetFunctions(L, kStringFunctions);
  for (const char* const name : {"lower", "upper", "reverse"}) {
    lua_getfield(L, -1, name);
    lua_pushcclosure(L, ChargeResult, 1);
    lua_setfield(L, -2, name);
  }
}

}  // namespace kiwi::lua
