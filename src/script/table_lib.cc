// The table library and `math`: Lua's own functions, behind a count of the work that a call can cause and
// that no instruction shows.
#include <bit>
#include <cmath>

#include "script/runtime.h"

namespace kiwi::script {
namespace {

// Each wraps the function that is its upvalue.
int CallWrapped(lua_State* L) { return lua_tocfunction(L, lua_upvalueindex(1))(L); }

int64_t Length(lua_State* L) {
  return lua_istable(L, 1) ? static_cast<int64_t>(lua_objlen(L, 1)) : 0;
}

// Moves all that lies behind the position.
int Insert(lua_State* L) {
  if (lua_gettop(L) == 3) Charge(L, std::max<int64_t>(0, Length(L) - lua_tointeger(L, 2)) / 2);
  return CallWrapped(L);
}
int Remove(lua_State* L) {
  if (lua_gettop(L) == 2) Charge(L, std::max<int64_t>(0, Length(L) - lua_tointeger(L, 2)) / 2);
  return CallWrapped(L);
}
int Sort(lua_State* L) {
  const int64_t length = Length(L);
  Charge(L, length * std::bit_width(static_cast<uint64_t>(length)) * 4);
  return CallWrapped(L);
}
int Concat(lua_State* L) {
  Charge(L, Length(L) * 2);
  return CallWrapped(L);
}
int MaxN(lua_State* L) {
  Charge(L, static_cast<int64_t>(HeapOf(L).used / 64));
  return CallWrapped(L);
}

constexpr luaL_Reg kTableFunctions[] = {{"insert", Insert}, {"remove", Remove}, {"sort", Sort},
                                        {"concat", Concat}, {"maxn", MaxN},     {nullptr, nullptr}};

// Returns a number in [0, 1). The generator is POSIX's lrand48, scaled as in Redis, so that a seed
// yields the same sequence on both servers.
double NextDouble(uint64_t& state) {
  constexpr uint64_t kStateMask = (uint64_t{1} << 48) - 1;
  state = (state * 0x5DEECE66D + 0xB) & kStateMask;
  return static_cast<double>((state >> 17) % INT32_MAX) / INT32_MAX;
}

int RandomNumber(lua_State* L) {
  const double picked = NextDouble(RunOf(L).random_state);
  lua_Number low = 1;
  lua_Number high = 0;
  switch (lua_gettop(L)) {
    case 0:
      lua_pushnumber(L, picked);
      return 1;
    case 1:
      high = static_cast<lua_Number>(luaL_checkinteger(L, 1));
      luaL_argcheck(L, high >= 1, 1, "interval is empty");
      break;
    case 2:
      low = static_cast<lua_Number>(luaL_checkinteger(L, 1));
      high = static_cast<lua_Number>(luaL_checkinteger(L, 2));
      luaL_argcheck(L, low <= high, 2, "interval is empty");
      break;
    default:
      return luaL_error(L, "wrong number of arguments");
  }
  lua_pushnumber(L, std::floor(picked * (high - low + 1)) + low);
  return 1;
}

int SeedRandom(lua_State* L) {
  const uint64_t seed = static_cast<uint32_t>(luaL_checkinteger(L, 1));
  RunOf(L).random_state = (seed << 16) | 0x330E;  // srand48 seeds in this way.
  return 0;
}

constexpr luaL_Reg kMathFunctions[] = {
    {"random", RandomNumber}, {"randomseed", SeedRandom}, {nullptr, nullptr}};

}  // namespace

void OpenTable(lua_State* L) {
  OpenStandard(L, "table");
  for (const luaL_Reg* f = kTableFunctions; f->name != nullptr; ++f) {
    lua_getfield(L, -1, f->name);
    lua_pushcclosure(L, f->func, 1);
    lua_setfield(L, -2, f->name);
  }
}

void OpenMath(lua_State* L) {
  OpenStandard(L, "math");
  SetFunctions(L, kMathFunctions);
}

}  // namespace kiwi::script
