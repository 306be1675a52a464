// The Lua module `bit`: bitwise operations on 32-bit integers.
#include <algorithm>
#include <bit>
#include <cmath>

#include "commands/scripting/lua/runtime.h"

namespace kiwi::lua {
namespace {

// Returns the argument modulo 2^32. A fraction is rounded to the nearest integer, with ties to
// even. Adding 0x1.8p52 moves the integer part to the low bits of the mantissa. Beyond 2^51 the
// result is meaningless, but it is the same as in Redis.
uint32_t Bits(lua_State* L, int argument) {
  const double number = luaL_checknumber(L, argument);
  if (!(std::abs(number) < 0x1.0p51) && Follows(L, keyspace::old::kOwnLuaCorners)) {
    const double whole = std::isfinite(number) ? std::fmod(std::nearbyint(number), 0x1.0p32) : 0;
    return static_cast<uint32_t>(static_cast<int64_t>(whole));
  }
  const double shifted = CanonicalNumber(number + 0x1.8p52);
  return static_cast<uint32_t>(std::bit_cast<uint64_t>(shifted));
}

int Push(lua_State* L, uint32_t bits) {
  lua_pushnumber(L, static_cast<int32_t>(bits));
  return 1;
}

template <typename Operation>
int Fold(lua_State* L, Operation operation) {
  uint32_t bits = Bits(L, 1);
  for (int i = lua_gettop(L); i > 1; --i) bits = operation(bits, Bits(L, i));
  return Push(L, bits);
}

template <typename Operation>
int Shift(lua_State* L, Operation operation) {
  const uint32_t bits = Bits(L, 1);
  return Push(L, operation(bits, static_cast<int>(Bits(L, 2) & 31)));
}

int ToBit(lua_State* L) { return Push(L, Bits(L, 1)); }
int Not(lua_State* L) { return Push(L, ~Bits(L, 1)); }
int And(lua_State* L) {
  return Fold(L, [](uint32_t a, uint32_t b) { return a & b; });
}
int Or(lua_State* L) {
  return Fold(L, [](uint32_t a, uint32_t b) { return a | b; });
}
int Xor(lua_State* L) {
  return Fold(L, [](uint32_t a, uint32_t b) { return a ^ b; });
}
int ShiftLeft(lua_State* L) {
  return Shift(L, [](uint32_t bits, int n) { return bits << n; });
}
int ShiftRight(lua_State* L) {
  return Shift(L, [](uint32_t bits, int n) { return bits >> n; });
}
int ShiftRightSigned(lua_State* L) {
  return Shift(L, [](uint32_t bits, int n) {
    return static_cast<uint32_t>(static_cast<int32_t>(bits) >> n);
  });
}
int RotateLeft(lua_State* L) {
  return Shift(L, [](uint32_t bits, int n) { return std::rotl(bits, n); });
}
int RotateRight(lua_State* L) {
  return Shift(L, [](uint32_t bits, int n) { return std::rotr(bits, n); });
}
int SwapBytes(lua_State* L) { return Push(L, std::byteswap(Bits(L, 1))); }

// Implements bit.tohex. A negative number of digits selects upper case.
int ToHex(lua_State* L) {
  const uint32_t bits = Bits(L, 1);
  const auto digits = lua_isnone(L, 2) ? 8 : static_cast<int32_t>(Bits(L, 2));
  const std::string_view alphabet = digits < 0 ? "0123456789ABCDEF" : "0123456789abcdef";
  const auto count = static_cast<int>(std::min<int64_t>(std::abs(int64_t{digits}), 8));
  char text[8];
  for (int i = 0; i < count; ++i) text[i] = alphabet[(bits >> (4 * (count - 1 - i))) & 15];
  lua_pushlstring(L, text, static_cast<size_t>(count));
  return 1;
}

constexpr luaL_Reg kBitFunctions[] = {{"tobit", ToBit},       {"bnot", Not},
                                      {"band", And},          {"bor", Or},
                                      {"bxor", Xor},          {"lshift", ShiftLeft},
                                      {"rshift", ShiftRight}, {"arshift", ShiftRightSigned},
                                      {"rol", RotateLeft},    {"ror", RotateRight},
                                      {"bswap", SwapBytes},   {"tohex", ToHex},
                                      {nullptr, nullptr}};

}  // namespace

void OpenBit(lua_State* L) {
  lua_newtable(L);
  SetFunctions(L, kBitFunctions);
}

}  // namespace kiwi::lua
