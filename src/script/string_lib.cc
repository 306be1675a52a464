// The string library. Pattern matching is reimplemented so that it can be interrupted, and `format`
// so that it is portable. The rest is Lua's own.
#include <algorithm>
#include <cstring>
#include <string>

#include "script/pattern.h"
#include "script/runtime.h"

namespace kiwi::script {
namespace {

// Charges the steps of a match, and raises its error, if any.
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

// If there are no captures and `whole` is set, pushes the whole match instead.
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

// Takes linear time, unlike std::string_view::find.
size_t FindPlain(std::string_view subject, std::string_view text, size_t from) {
  const void* const found =
      memmem(subject.data() + from, subject.size() - from, text.data(), text.size());
  return found == nullptr ? std::string_view::npos
                          : static_cast<size_t>(static_cast<const char*>(found) - subject.data());
}

int FindOrMatch(lua_State* L, bool find) {
  const std::string_view subject = CheckString(L, 1);
  std::string_view pattern = CheckString(L, 2);
  size_t at = StartArg(L, 3, subject.size());
  Charge(L, static_cast<int64_t>(pattern.size() / 2));
  if (find && (lua_toboolean(L, 4) != 0 || IsPlain(pattern))) {
    const size_t found = FindPlain(subject, pattern, at);
    Charge(L, static_cast<int64_t>((std::min(found, subject.size()) - at) / 8));
    if (found == std::string_view::npos) {
      lua_pushnil(L);
      return 1;
    }
    lua_pushinteger(L, static_cast<lua_Integer>(found) + 1);
    lua_pushinteger(L, static_cast<lua_Integer>(found + pattern.size()));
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

// Upvalues: subject, pattern, next position.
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
  CheckString(L, 2);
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
  for (size_t i = 0; i < text.size() && out->size() <= Heap::kBytes; ++i) {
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
  std::string_view pattern = CheckString(L, 2);
  const int type = lua_type(L, 3);
  luaL_argcheck(
      L, type == LUA_TNUMBER || type == LUA_TSTRING || type == LUA_TFUNCTION || type == LUA_TTABLE,
      3, "string/function/table expected");
  const bool anchored = pattern.starts_with('^');
  if (anchored) pattern.remove_prefix(1);
  const lua_Integer most = luaL_optinteger(L, 4, static_cast<lua_Integer>(subject.size()) + 1);
  std::string out;
  lua_Integer count = 0;
  size_t at = 0;
  PatternMatch match(subject, pattern, 0);
  while (count < most) {
    match.set_steps_left(HeapOf(L).budget);  // A replacement function may have used some.
    size_t end = 0;
    const bool found = match.MatchAt(at, &end);
    Finish(L, match);
    if (found) {
      ++count;
      const size_t before = out.size();
      AppendReplacement(L, type, match, subject, at, end, &out);
      Charge(L, static_cast<int64_t>((out.size() - before) / 16));
      if (out.size() > Heap::kBytes) luaL_error(L, "not enough memory");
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
  std::string out(text);
  out.reserve(size);
  while (out.size() < size) out.append(out, 0, size - out.size());
  PushString(L, out);
  return 1;
}

// Calls the Lua library function in its upvalue, and charges for the size of the result.
int ChargeResult(lua_State* L) {
  const int results = lua_tocfunction(L, lua_upvalueindex(1))(L);
  Charge(L, static_cast<int64_t>(lua_objlen(L, -1) / 2));
  return results;
}

// Returns only the signature, so that no bytecode leaves the interpreter.
int Dump(lua_State* L) {
  luaL_checktype(L, 1, LUA_TFUNCTION);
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

}  // namespace kiwi::script
