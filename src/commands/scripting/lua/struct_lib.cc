// The module `struct`: packs numbers and strings in C layouts, as described by a format string.
#include <algorithm>
#include <bit>
#include <cstring>
#include <string>

#include "commands/scripting/lua/runtime.h"

namespace kiwi::lua {
namespace {

constexpr size_t kIntBytesMax = 32;

// Parses a format string one option at a time.
class Format {
 public:
  Format(lua_State* L, std::string_view text) : L_(L), text_(text) {
    Charge(L, static_cast<int64_t>(text.size()));
  }

  struct Option {
    char kind = '\0';  // one of "biufdcsx"; b is a signed integer, u an unsigned one
    size_t size = 0;
    bool has_size = true;  // If false, the size is that of the string (s, c0).
  };
  // Reads the next option, and returns false at the end of the format. Byte order and alignment
  // options are applied internally rather than returned.
  bool Next(Option* option);
  size_t Padding(const Option& option, size_t at) const {
    if (option.kind == 'c' || option.kind == 's' || option.size <= 1) return 0;
    const size_t to = std::min(option.size, alignment_);
    return (to - (at & (to - 1))) & (to - 1);
  }
  bool little() const { return little_; }

 private:
  size_t Number(size_t otherwise) {
    if (at_ >= text_.size() || text_[at_] < '0' || text_[at_] > '9') return otherwise;
    size_t number = 0;
    while (at_ < text_.size() && text_[at_] >= '0' && text_[at_] <= '9') {
      number = number * 10 + static_cast<size_t>(text_[at_++] - '0');
      if (number > Heap::kBytes) luaL_error(L_, "integral size overflow");
    }
    return number;
  }
  size_t IntegerSize() {
    const size_t size = Number(sizeof(int));
    if (size > kIntBytesMax) {
      luaL_error(L_, "integral size %d is larger than limit of %d", static_cast<int>(size),
                 static_cast<int>(kIntBytesMax));
    }
    return size;
  }

  lua_State* const L_;
  const std::string_view text_;
  size_t at_ = 0;
  bool little_ = true;
  size_t alignment_ = 1;
};

bool Format::Next(Option* option) {
  while (at_ < text_.size()) {
    const char c = text_[at_++];
    switch (c) {
      case 'b':
        *option = {'b', 1};
        return true;
      case 'B':
        *option = {'u', 1};
        return true;
      case 'h':
        *option = {'b', 2};
        return true;
      case 'H':
        *option = {'u', 2};
        return true;
      case 'l':
        *option = {'b', 8};
        return true;
      case 'L':
      case 'T':
        *option = {'u', 8};
        return true;
      case 'i':
        *option = {'b', IntegerSize()};
        return true;
      case 'I':
        *option = {'u', IntegerSize()};
        return true;
      case 'f':
        *option = {'f', 4};
        return true;
      case 'd':
        *option = {'d', 8};
        return true;
      case 'x':
        *option = {'x', 1};
        return true;
      case 's':
        *option = {'s', 0, false};
        return true;
      case 'c': {
        const size_t size = Number(1);
        *option = {'c', size, size != 0};
        return true;
      }
      case ' ':
        break;
      case '<':
        little_ = true;
        break;
      case '>':
        little_ = false;
        break;
      case '!':
        alignment_ = Number(8);
        if (!std::has_single_bit(alignment_)) {
          luaL_error(L_, "alignment %d is not a power of 2", static_cast<int>(alignment_));
        }
        break;
      default:
        luaL_argerror(L_, 1, lua_pushfstring(L_, "invalid format option '%c'", c));
    }
  }
  return false;
}

void AppendInteger(std::string* out, uint64_t value, bool negative, size_t size, bool little) {
  const size_t begin = out->size();
  for (size_t i = 0; i < size; ++i) {
    const uint64_t byte = i < 8 ? value >> (8 * i) : negative ? 0xff : 0;
    out->push_back(static_cast<char>(byte));
  }
  if (!little) std::reverse(out->begin() + static_cast<ptrdiff_t>(begin), out->end());
}

int StructPack(lua_State* L) {
  Format format(L, CheckString(L, 1));
  std::string out;
  int argument = 1;
  const auto next_number = [&] { return CanonicalNumber(luaL_checknumber(L, ++argument)); };
  for (Format::Option option; format.Next(&option);) {
    Charge(L, 4);
    CheckBuffer(L, out.size());
    out.append(format.Padding(option, out.size()), '\0');
    switch (option.kind) {
      case 'b':
      case 'u': {
        const double number = next_number();
        const bool negative = number < 0;
        // Values beyond the 64-bit range saturate.
        const uint64_t value =
            negative ? static_cast<uint64_t>(static_cast<int64_t>(std::max(number, -0x1.0p63)))
            : number < 0x1.0p64 ? static_cast<uint64_t>(number)
                                : UINT64_MAX;
        AppendInteger(&out, value, negative, option.size, format.little());
        break;
      }
      case 'f':
        AppendInteger(&out, std::bit_cast<uint32_t>(static_cast<float>(next_number())), false, 4,
                      format.little());
        break;
      case 'd':
        AppendInteger(&out, std::bit_cast<uint64_t>(next_number()), false, 8, format.little());
        break;
      case 'x':
        out.push_back('\0');
        break;
      default: {
        const std::string_view text = CheckString(L, ++argument);
        const size_t size = option.has_size ? option.size : text.size();
        luaL_argcheck(L, text.size() >= size, argument, "string too short");
        Charge(L, static_cast<int64_t>(size / 16));
        out.append(text.substr(0, size));
        if (option.kind == 's') out.push_back('\0');
      }
    }
  }
  PushString(L, out);
  return 1;
}

double ReadInteger(std::string_view bytes, bool is_signed, bool little) {
  uint64_t value = 0;
  for (size_t i = 0; i < bytes.size(); ++i) {
    const char byte = little ? bytes[bytes.size() - 1 - i] : bytes[i];
    value = value << 8 | static_cast<unsigned char>(byte);
  }
  if (!is_signed) return static_cast<double>(value);
  if (bytes.size() < 8) {
    const int unused = 64 - 8 * static_cast<int>(bytes.size());
    return static_cast<double>(static_cast<int64_t>(value << unused) >> unused);
  }
  return static_cast<double>(static_cast<int64_t>(value));
}

int StructUnpack(lua_State* L) {
  Format format(L, CheckString(L, 1));
  const std::string_view data = CheckString(L, 2);
  const lua_Integer offset = luaL_optinteger(L, 3, 1);
  luaL_argcheck(L, offset > 0, 3, "offset must be 1 or greater");
  size_t at = static_cast<size_t>(offset) - 1;
  int results = 0;
  for (Format::Option option; format.Next(&option);) {
    Charge(L, 4);
    at += format.Padding(option, at);
    luaL_argcheck(L, at <= data.size() && option.size <= data.size() - at, 2,
                  "data string too short");
    luaL_checkstack(L, 2, "too many results");
    size_t size = option.size;
    switch (option.kind) {
      case 'b':
      case 'u':
        if (size == 0) {
          lua_pushnumber(L, 0);
        } else {
          lua_pushnumber(L,
                         ReadInteger(data.substr(at, size), option.kind == 'b', format.little()));
        }
        ++results;
        break;
      case 'f': {
        const auto bits =
            static_cast<uint32_t>(ReadInteger(data.substr(at, 4), false, format.little()));
        lua_pushnumber(L, std::bit_cast<float>(bits));
        ++results;
        break;
      }
      case 'd': {
        uint64_t bits = 0;
        for (size_t i = 0; i < 8; ++i) {
          const char byte = data[format.little() ? at + 7 - i : at + i];
          bits = bits << 8 | static_cast<unsigned char>(byte);
        }
        lua_pushnumber(L, std::bit_cast<double>(bits));
        ++results;
        break;
      }
      case 'x':
        break;
      case 'c':
        if (!option.has_size) {  // For c0, the previously unpacked value gives the length.
          if (results == 0 || !lua_isnumber(L, -1)) {
            return luaL_error(L, "format 'c0' needs a previous size");
          }
          const double wanted = lua_tonumber(L, -1);
          lua_pop(L, 1);
          --results;
          luaL_argcheck(L, wanted >= 0 && wanted <= static_cast<double>(data.size() - at), 2,
                        "data string too short");
          size = static_cast<size_t>(wanted);
        }
        PushString(L, data.substr(at, size));
        ++results;
        break;
      default: {  // 's': a NUL-terminated string
        const size_t end = data.find('\0', at);
        Charge(L, static_cast<int64_t>((std::min(end, data.size()) - at) / 64));
        if (end == std::string_view::npos) return luaL_error(L, "unfinished string in data");
        PushString(L, data.substr(at, end - at));
        size = end - at + 1;
        ++results;
      }
    }
    at += size;
  }
  lua_pushinteger(L, static_cast<lua_Integer>(at) + 1);
  return results + 1;
}

int Size(lua_State* L) {
  Format format(L, CheckString(L, 1));
  size_t at = 0;
  for (Format::Option option; format.Next(&option);) {
    at += format.Padding(option, at);
    if (!option.has_size) {
      const char* const name = option.kind == 's' ? "s" : "c0";
      return luaL_argerror(L, 1, lua_pushfstring(L, "option '%s' has no fixed size", name));
    }
    at += option.size;
  }
  lua_pushinteger(L, static_cast<lua_Integer>(at));
  return 1;
}

constexpr luaL_Reg kStructFunctions[] = {
    {"pack", StructPack}, {"unpack", StructUnpack}, {"size", Size}, {nullptr, nullptr}};

}  // namespace

void OpenStruct(lua_State* L) {
  lua_newtable(L);
  SetFunctions(L, kStructFunctions);
}

}  // namespace kiwi::lua
