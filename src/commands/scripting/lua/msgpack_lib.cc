// The module `cmsgpack` (MessagePack). Integers are packed in their shortest form, and floats in
// four bytes if no precision is lost. A table with the keys 1 to n is packed as an array.
#include <bit>
#include <cmath>
#include <cstring>
#include <string>

#include "commands/scripting/lua/runtime.h"

namespace kiwi::lua {
namespace {

constexpr int kNestingMax = 16;  // deeper values are packed as nil

// --- pack ---

template <typename Integer>
void AppendBig(std::string* out, uint8_t type, Integer value) {
  out->push_back(static_cast<char>(type));
  for (int shift = static_cast<int>(sizeof(value)) * 8 - 8; shift >= 0; shift -= 8) {
    out->push_back(static_cast<char>(static_cast<uint64_t>(value) >> shift));
  }
}

void AppendUnsigned(std::string* out, uint64_t value) {
  if (value < 128) {
    out->push_back(static_cast<char>(value));
  } else if (value <= UINT8_MAX) {
    AppendBig(out, 0xcc, static_cast<uint8_t>(value));
  } else if (value <= UINT16_MAX) {
    AppendBig(out, 0xcd, static_cast<uint16_t>(value));
  } else if (value <= UINT32_MAX) {
    AppendBig(out, 0xce, static_cast<uint32_t>(value));
  } else {
    AppendBig(out, 0xcf, value);
  }
}

void AppendNegative(std::string* out, int64_t value) {
  if (value >= -32) {
    out->push_back(static_cast<char>(value));
  } else if (value >= INT8_MIN) {
    AppendBig(out, 0xd0, static_cast<uint8_t>(value));
  } else if (value >= INT16_MIN) {
    AppendBig(out, 0xd1, static_cast<uint16_t>(value));
  } else if (value >= INT32_MIN) {
    AppendBig(out, 0xd2, static_cast<uint32_t>(value));
  } else {
    AppendBig(out, 0xd3, static_cast<uint64_t>(value));
  }
}

void AppendNumber(std::string* out, double number) {
  if (std::floor(number) == number && number >= -0x1.0p63 && number < 0x1.0p63) {
    const auto value = static_cast<int64_t>(number);
    return value >= 0 ? AppendUnsigned(out, static_cast<uint64_t>(value))
                      : AppendNegative(out, value);
  }
  const auto narrow = static_cast<float>(number);
  if (static_cast<double>(narrow) == number) {
    AppendBig(out, 0xca, std::bit_cast<uint32_t>(narrow));
  } else {
    AppendBig(out, 0xcb, std::bit_cast<uint64_t>(number));
  }
}

// Appends the header of a string, array or map. A size below `limit` goes into the low bits of the
// type byte `small`. Otherwise the type is `wide` (16-bit size) or `wide` + 1 (32-bit size).
void AppendSize(std::string* out, size_t size, uint8_t small, size_t limit, uint8_t wide) {
  if (size < limit) {
    out->push_back(static_cast<char>(small | size));
  } else if (size <= UINT16_MAX) {
    AppendBig(out, wide, static_cast<uint16_t>(size));
  } else {
    AppendBig(out, static_cast<uint8_t>(wide + 1), static_cast<uint32_t>(size));
  }
}

void AppendString(std::string* out, std::string_view text) {
  if (text.size() >= 32 && text.size() <= UINT8_MAX) {
    AppendBig(out, 0xd9, static_cast<uint8_t>(text.size()));
  } else {
    AppendSize(out, text.size(), 0xa0, 32, 0xda);
  }
  out->append(text);
}

// Returns the number of entries, n, in the table. Sets *array to true if the keys are exactly 1 to
// n.
size_t CountEntries(lua_State* L, bool* array) {
  size_t count = 0;
  double highest = 0;
  *array = true;
  for (lua_pushnil(L); lua_next(L, -2) != 0; lua_pop(L, 1)) {
    Charge(L, 1);
    ++count;
    if (!*array) continue;
    const double key = lua_type(L, -2) == LUA_TNUMBER ? lua_tonumber(L, -2) : 0;
    *array = key > 0 && std::floor(key) == key;
    highest = std::max(highest, key);
  }
  *array = *array && highest == static_cast<double>(count);
  return count;
}

// Packs the value on the top of the stack, and removes it.
void MsgpackPack(lua_State* L, std::string* out, int depth) {
  Charge(L, 4);
  CheckBuffer(L, out->size());
  luaL_checkstack(L, 4, "in function pack");
  switch (lua_type(L, -1)) {
    case LUA_TSTRING:
      Charge(L, static_cast<int64_t>(StringAt(L, -1).size() / 16));
      AppendString(out, StringAt(L, -1));
      break;
    case LUA_TNUMBER:
      AppendNumber(out, CanonicalNumber(lua_tonumber(L, -1)));
      break;
    case LUA_TBOOLEAN:
      out->push_back(static_cast<char>(lua_toboolean(L, -1) ? 0xc3 : 0xc2));
      break;
    case LUA_TTABLE: {
      if (depth == kNestingMax) {
        out->push_back(static_cast<char>(0xc0));
        break;
      }
      bool array = false;
      const size_t count = CountEntries(L, &array);
      AppendSize(out, count, array ? 0x90 : 0x80, 16, array ? 0xdc : 0xde);
      if (array) {
        for (size_t i = 1; i <= count; ++i) {
          lua_rawgeti(L, -1, static_cast<int>(i));
          MsgpackPack(L, out, depth + 1);
        }
        break;
      }
      for (lua_pushnil(L); lua_next(L, -2) != 0;) {
        lua_pushvalue(L, -2);
        MsgpackPack(L, out, depth + 1);
        MsgpackPack(L, out, depth + 1);
      }
      break;
    }
    default:
      out->push_back(static_cast<char>(0xc0));
  }
  lua_pop(L, 1);
}

int PackAll(lua_State* L) {
  const int count = lua_gettop(L);
  if (count == 0) return luaL_argerror(L, 0, "MessagePack pack needs input.");
  std::string out;
  for (int i = 1; i <= count; ++i) {
    luaL_checkstack(L, 1, "in function pack");
    lua_pushvalue(L, i);
    MsgpackPack(L, &out, 0);
  }
  PushString(L, out);
  return 1;
}

// --- unpack ---

class Reader {
 public:
  Reader(lua_State* L, std::string_view in) : L_(L), in_(in) {}
  size_t left() const { return in_.size(); }
  void Value();

 private:
  std::string_view Take(uint64_t size) {
    if (size > in_.size()) luaL_error(L_, "Missing bytes in input.");
    const std::string_view taken = in_.substr(0, size);
    in_.remove_prefix(size);
    return taken;
  }
  uint64_t Big(size_t size) {
    uint64_t value = 0;
    for (const char byte : Take(size)) value = value << 8 | static_cast<unsigned char>(byte);
    return value;
  }
  void Number(double number) { lua_pushnumber(L_, number); }
  void String(uint64_t size) { PushString(L_, Take(size)); }
  void Array(uint64_t size);
  void Map(uint64_t size);

  lua_State* const L_;
  std::string_view in_;
  int depth_ = 0;
};

void Reader::Array(uint64_t size) {
  ChargeNesting(L_, ++depth_);
  lua_newtable(L_);
  for (uint64_t i = 1; i <= size; ++i) {
    Value();
    lua_rawseti(L_, -2, static_cast<int>(i));
  }
  --depth_;
}

void Reader::Map(uint64_t size) {
  ChargeNesting(L_, ++depth_);
  lua_newtable(L_);
  for (uint64_t i = 0; i < size; ++i) {
    Value();
    Value();
    lua_settable(L_, -3);
  }
  --depth_;
}

void Reader::Value() {
  Charge(L_, 4);
  luaL_checkstack(L_, 3, "too many return values at once; use unpack_one or unpack_limit instead.");
  const auto type = static_cast<uint8_t>(Take(1)[0]);
  if (type < 0x80) return Number(type);
  if (type >= 0xe0) return Number(static_cast<int8_t>(type));
  if (type < 0x90) return Map(type & 15);
  if (type < 0xa0) return Array(type & 15);
  if (type < 0xc0) return String(type & 31);
  switch (type) {
    case 0xc0:
      return lua_pushnil(L_);
    case 0xc2:
      return lua_pushboolean(L_, 0);
    case 0xc3:
      return lua_pushboolean(L_, 1);
    case 0xc4:
      return String(Big(1));
    case 0xc5:
      return String(Big(2));
    case 0xc6:
      return String(Big(4));
    case 0xca:
      return Number(std::bit_cast<float>(static_cast<uint32_t>(Big(4))));
    case 0xcb:
      return Number(std::bit_cast<double>(Big(8)));
    case 0xcc:
      return Number(static_cast<double>(Big(1)));
    case 0xcd:
      return Number(static_cast<double>(Big(2)));
    case 0xce:
      return Number(static_cast<double>(Big(4)));
    case 0xcf:
      return Number(static_cast<double>(Big(8)));
    case 0xd0:
      return Number(static_cast<int8_t>(Big(1)));
    case 0xd1:
      return Number(static_cast<int16_t>(Big(2)));
    case 0xd2:
      return Number(static_cast<int32_t>(Big(4)));
    case 0xd3:
      return Number(static_cast<double>(static_cast<int64_t>(Big(8))));
    case 0xd9:
      return String(Big(1));
    case 0xda:
      return String(Big(2));
    case 0xdb:
      return String(Big(4));
    case 0xdc:
      return Array(Big(2));
    case 0xdd:
      return Array(Big(4));
    case 0xde:
      return Map(Big(2));
    case 0xdf:
      return Map(Big(4));
    default:
      luaL_error(L_, "Bad data format in input.");
  }
}

// Pushes the next offset (-1 at the end), and then up to `limit` values. If `limit` is 0, pushes
// all values and no offset.
int MsgpackUnpack(lua_State* L, lua_Integer limit, lua_Integer offset) {
  const std::string_view in = CheckString(L, 1);
  const auto size = static_cast<lua_Integer>(in.size());
  if (offset < 0 || limit < 0) {
    return luaL_error(L, "Invalid request to unpack with offset of %d and limit of %d.",
                      static_cast<int>(offset), static_cast<int>(size));
  }
  if (offset > size) {
    return luaL_error(L, "Start offset %d greater than input length %d.", static_cast<int>(offset),
                      static_cast<int>(size));
  }
  const bool all = limit == 0;
  if (!all) lua_pushinteger(L, -1);
  const int before = lua_gettop(L);
  Reader reader(L, in.substr(static_cast<size_t>(offset)));
  while (reader.left() > 0 && (all || lua_gettop(L) - before < limit)) reader.Value();
  if (!all && reader.left() > 0) {
    lua_pushinteger(L, size - static_cast<lua_Integer>(reader.left()));
    lua_replace(L, before);
  }
  return lua_gettop(L) - before + (all ? 0 : 1);
}

int UnpackAll(lua_State* L) { return MsgpackUnpack(L, 0, 0); }
int UnpackOne(lua_State* L) {
  const lua_Integer offset = luaL_optinteger(L, 2, 0);
  return MsgpackUnpack(L, 1, offset);
}
int UnpackSome(lua_State* L) {
  const lua_Integer limit = luaL_checkinteger(L, 2);
  const lua_Integer offset = luaL_optinteger(L, 3, 0);
  return MsgpackUnpack(L, limit, offset);
}

constexpr luaL_Reg kMsgpackFunctions[] = {{"pack", PackAll},
                                          {"unpack", UnpackAll},
                                          {"unpack_one", UnpackOne},
                                          {"unpack_limit", UnpackSome},
                                          {nullptr, nullptr}};

}  // namespace

void OpenMsgpack(lua_State* L) {
  lua_newtable(L);
  SetFunctions(L, kMsgpackFunctions);
  lua_pushliteral(L, "cmsgpack");
  lua_setfield(L, -2, "_NAME");
  lua_pushliteral(L, "lua-cmsgpack 0.4.0");
  lua_setfield(L, -2, "_VERSION");
}

}  // namespace kiwi::lua
