// Implements string.format. In Lua's own, the processor decides about numbers that do not fit an integer:
// `%x` of -1 is ffffffffffffffff on x86-64, and 0 on ARM. This one gives the result of x86-64 everywhere.
#include <algorithm>
#include <array>
#include <cstdio>
#include <string>

#include "script/runtime.h"

namespace kiwi::script {
namespace {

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

// As in Lua, the text ends at its first NUL.
template <typename Value>
void AppendPrinted(const std::string& conversion, Value value, std::string* out) {
  std::array<char, 512> text;  // The longest text is that of 1e308 by %99.99f.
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

}  // namespace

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
      Charge(L, kNumberTextWork + static_cast<int64_t>((out.size() - before) / 2));
      if (out.size() > Heap::kBytes) return luaL_error(L, "not enough memory");
    }
    format.remove_prefix(1);
  }
  PushString(L, out.append(format));
  return 1;
}

}  // namespace kiwi::script
