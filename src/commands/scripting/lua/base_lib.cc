// The sandbox's global functions, which are the same as in Valkey. None of them can load files or
// bytecode, change environments, reveal addresses, or keep a script from being stopped.
#include <cstdio>
#include <cstring>
#include <string>

#include "base/text.h"
#include "commands/scripting/lua/runtime.h"

namespace kiwi::lua {
namespace {

// --- tables (a protected table is a read-only view of another) ---

int Next(lua_State* L) {
  luaL_checktype(L, 1, LUA_TTABLE);
  lua_settop(L, 2);
  if (PushProtected(L, 1)) lua_replace(L, 1);
  if (lua_next(L, 1) != 0) return 2;
  lua_pushnil(L);
  return 1;
}

// Implements pairs. Its upvalue is the function `next`.
int Pairs(lua_State* L) {
  luaL_checktype(L, 1, LUA_TTABLE);
  lua_pushvalue(L, lua_upvalueindex(1));
  lua_pushvalue(L, 1);
  lua_pushnil(L);
  return 3;
}

int RawGet(lua_State* L) {
  luaL_checktype(L, 1, LUA_TTABLE);
  luaL_checkany(L, 2);
  lua_settop(L, 2);
  if (PushProtected(L, 1)) lua_replace(L, 1);
  lua_rawget(L, 1);
  return 1;
}

int RawSet(lua_State* L) {
  luaL_checktype(L, 1, LUA_TTABLE);
  luaL_checkany(L, 2);
  luaL_checkany(L, 3);
  lua_settop(L, 3);
  if (PushProtected(L, 1)) return RefuseChange(L);
  lua_rawset(L, 1);
  return 1;
}

int GetMetatable(lua_State* L) {
  luaL_checkany(L, 1);
  if (lua_type(L, 1) == LUA_TSTRING) {
    PushSlot(L, kStringMeta);
    return 1;
  }
  if (lua_type(L, 1) == LUA_TTABLE && PushProtected(L, 1)) {
    if (lua_rawequal(L, 1, LUA_GLOBALSINDEX) != 0) {
      PushSlot(L, kGlobalsMetaView);
    } else {
      lua_pushnil(L);
    }
    return 1;
  }
  if (lua_getmetatable(L, 1) == 0) {
    lua_pushnil(L);
    return 1;
  }
  // Pushes the metatable's __metatable field, if any. Otherwise the metatable itself stays on top
  // of the stack.
  luaL_getmetafield(L, 1, "__metatable");
  return 1;
}

int SetMetatable(lua_State* L) {
  const int type = lua_type(L, 2);
  luaL_checktype(L, 1, LUA_TTABLE);
  luaL_argcheck(L, type == LUA_TNIL || type == LUA_TTABLE, 2, "nil or table expected");
  if (PushProtected(L, 1)) return RefuseChange(L);
  if (luaL_getmetafield(L, 1, "__metatable"))
    return luaL_error(L, "cannot change a protected metatable");
  lua_settop(L, 2);
  // Refuse __gc, because a finalizer would reveal to the script when the collector runs.
  if (type == LUA_TTABLE) {
    lua_pushliteral(L, "__gc");
    lua_rawget(L, 2);
    if (!lua_isnil(L, -1)) return luaL_error(L, "a metatable must not have the field __gc");
    lua_settop(L, 2);
  }
  lua_setmetatable(L, 1);
  return 1;
}

// Implements unpack. Lua's own version has an integer overflow when it computes the length of a
// huge range.
int Unpack(lua_State* L) {
  luaL_checktype(L, 1, LUA_TTABLE);
  const int first = luaL_optint(L, 2, 1);
  const int last = lua_isnoneornil(L, 3) ? static_cast<int>(lua_objlen(L, 1)) : luaL_checkint(L, 3);
  if (first > last) return 0;
  const int64_t count = int64_t{last} - first + 1;
  if (count > LUAI_MAXCSTACK || lua_checkstack(L, static_cast<int>(count)) == 0) {
    return luaL_error(L, "too many results to unpack");
  }
  for (int64_t i = first; i <= last; ++i) lua_rawgeti(L, 1, static_cast<int>(i));
  return static_cast<int>(count);
}

// --- conversion to text ---

// Returns the serial number that tostring shows instead of an address, for the object at stack
// index 1. Objects are numbered in order of first use and then kept alive, so the numbers reveal
// neither addresses nor garbage collections.
lua_Integer NumberOfObject(lua_State* L) {
  constexpr int kCountAt = 1;
  PushSlot(L, kObjectNumbers);
  if (lua_isnil(L, -1)) {
    lua_newtable(L);
    lua_pushvalue(L, -1);
    SetSlot(L, kObjectNumbers);
  }
  lua_pushvalue(L, 1);
  lua_rawget(L, -2);
  if (!lua_isnil(L, -1)) return lua_tointeger(L, -1);
  lua_rawgeti(L, -2, kCountAt);
  const lua_Integer number = lua_tointeger(L, -1) + 1;
  lua_pop(L, 2);
  lua_pushinteger(L, number);
  lua_rawseti(L, -2, kCountAt);
  lua_pushvalue(L, 1);
  lua_pushinteger(L, number);
  lua_rawset(L, -3);
  return number;
}

int ToString(lua_State* L) {
  luaL_checkany(L, 1);
  if (luaL_callmeta(L, 1, "__tostring")) return 1;
  switch (lua_type(L, 1)) {
    case LUA_TNUMBER:
      lua_pushstring(L, lua_tostring(L, 1));
      break;
    case LUA_TSTRING:
      lua_pushvalue(L, 1);
      break;
    case LUA_TBOOLEAN:
      lua_pushstring(L, lua_toboolean(L, 1) ? "true" : "false");
      break;
    case LUA_TNIL:
      lua_pushliteral(L, "nil");
      break;
    default: {
      char number[24];
      std::snprintf(number, sizeof(number), "0x%012llx",
                    static_cast<unsigned long long>(NumberOfObject(L)));
      lua_pushfstring(L, "%s: %s", luaL_typename(L, 1), number);
    }
  }
  return 1;
}

int ToNumber(lua_State* L) {
  static const lua_CFunction standard = StandardFunction("_G", "tonumber");
  if (lua_type(L, 1) == LUA_TSTRING) Charge(L, static_cast<int64_t>(lua_objlen(L, 1) / 8));
  // strtoul accepts the prefix 0b only from glibc 2.38 on.
  if (lua_gettop(L) > 1 && lua_type(L, 1) == LUA_TSTRING &&
      static_cast<int>(luaL_optinteger(L, 2, 10)) == 2 &&
      UpToNul(StringAt(L, 1)).find_first_of("bB") != std::string_view::npos &&
      !Follows(L, keyspace::old::kLibraryParsesBinary)) {
    lua_pushnil(L);
    return 1;
  }
  return standard(L);
}

// --- chunks ---

// Produces the failure result of load and loadstring: nil, followed by the error message that is on
// top of the stack.
int LoadFailure(lua_State* L) {
  lua_pushnil(L);
  lua_insert(L, -2);
  return 2;
}

// Compiles `text` for load and loadstring. The garbage collector is stopped during compilation,
// because it could free strings that the parser still uses (CVE-2025-49844).
int LoadText(lua_State* L, std::string_view text, const char* name) {
  // Also charge for the heap's size: restarting the collector makes it take a step, which may
  // traverse a huge table.
  Charge(L, CompileWork(text) + static_cast<int64_t>(HeapOf(L).used / 64));
  // Truncate the chunk name. Lua scans the whole name for each error message, although it shows
  // only the beginning.
  constexpr size_t kNameBytesMax = 256;
  const std::string short_name(name, strnlen(name, kNameBytesMax));
  lua_gc(L, LUA_GCSTOP, 0);
  const int status = PassStop(L, luaL_loadbuffer(L, text.data(), text.size(), short_name.c_str()));
  lua_gc(L, LUA_GCRESTART, 0);
  return status == 0 ? 1 : LoadFailure(L);
}

int LoadString(lua_State* L) {
  const std::string_view text = CheckString(L, 1);
  return LoadText(L, text, luaL_optstring(L, 2, text.data()));
}

int Load(lua_State* L) {
  luaL_checktype(L, 1, LUA_TFUNCTION);
  const char* const name = luaL_optstring(L, 2, "=(load)");
  std::string text;
  for (;;) {
    const HeldBuffer held(L, text);
    lua_pushvalue(L, 1);
    const bool raises = Follows(L, keyspace::old::kOwnLuaCorners);
    if (raises) {
      lua_call(L, 0, 1);
    } else if (PassStop(L, lua_pcall(L, 0, 1, 0)) != 0) {
      return LoadFailure(L);
    }
    if (lua_isnil(L, -1)) break;
    if (!lua_isstring(L, -1)) {
      luaL_where(L, 1);
      lua_pushliteral(L, "reader function must return a string");
      lua_concat(L, 2);
      return raises ? lua_error(L) : LoadFailure(L);
    }
    const std::string_view piece = StringAt(L, -1);
    if (piece.empty()) break;
    Charge(L, 8 + static_cast<int64_t>(piece.size() / 16));
    text.append(piece);
    lua_pop(L, 1);
  }
  return LoadText(L, text, name);
}

// --- errors ---

// Implements pcall. As in Redis, an error table from redis.call is replaced by its text.
int ProtectedCall(lua_State* L) {
  luaL_checkany(L, 1);
  const int status = PassStop(L, lua_pcall(L, lua_gettop(L) - 1, LUA_MULTRET, 0));
  if (status != 0 && lua_istable(L, -1)) {
    lua_pushliteral(L, "err");
    lua_rawget(L, -2);
    if (lua_isstring(L, -1)) {
      lua_replace(L, -2);
    } else {
      lua_pop(L, 1);
    }
  }
  lua_pushboolean(L, status == 0);
  lua_insert(L, 1);
  return lua_gettop(L);
}

int ProtectedCallWithHandler(lua_State* L) {
  luaL_checkany(L, 2);
  lua_settop(L, 2);
  lua_insert(L, 1);
  const int status = PassStop(L, lua_pcall(L, 0, LUA_MULTRET, 1));
  lua_pushboolean(L, status == 0);
  lua_replace(L, 1);
  return lua_gettop(L);
}

// Implements gcinfo and collectgarbage("count"). Returns a constant, because the true figure would
// reveal the heap's layout.
int CountMemory(lua_State* L) {
  lua_pushinteger(L, 32);
  return 1;
}

int CollectGarbage(lua_State* L) {
  static constexpr const char* kOptions[] = {"collect", "count",    "step",       "stop",
                                             "restart", "setpause", "setstepmul", nullptr};
  const int option = luaL_checkoption(L, 1, "collect", kOptions);
  if (option == 1) return CountMemory(L);
  if (option == 0 || option == 2) {
    Charge(L, static_cast<int64_t>(HeapOf(L).used / 16));
    lua_gc(L, LUA_GCCOLLECT, 0);
  }
  lua_pushinteger(L, 0);  // Scripts may not tune the collector.
  return 1;
}

// Pushes the function `pairs`, with the global `next` as its upvalue. This makes `pairs(t) == next`
// hold, as in standard Lua.
void PushPairs(lua_State* L) {
  PushSlot(L, kGlobals);
  lua_getfield(L, -1, "next");
  lua_pushcclosure(L, Pairs, 1);
  lua_replace(L, -2);
}

constexpr Member kMembers[] = {
    {"next", PushFunction<Next>},
    {"pairs", PushPairs},
    {"rawget", PushFunction<RawGet>},
    {"rawset", PushFunction<RawSet>},
    {"getmetatable", PushFunction<GetMetatable>},
    {"setmetatable", PushFunction<SetMetatable>},
    {"unpack", PushFunction<Unpack>},
    {"tostring", PushFunction<ToString>},
    {"tonumber", PushFunction<ToNumber>},
    {"loadstring", PushFunction<LoadString>},
    {"load", PushFunction<Load>},
    {"pcall", PushFunction<ProtectedCall>},
    {"xpcall", PushFunction<ProtectedCallWithHandler>},
    {"collectgarbage", PushFunction<CollectGarbage>},
    {"gcinfo", PushFunction<CountMemory>},
    // These functions come unchanged from Lua's standard library.
    {"assert", [](lua_State* L) { PushStandard(L, "_G", "assert"); }},
    {"error", [](lua_State* L) { PushStandard(L, "_G", "error"); }},
    {"ipairs", [](lua_State* L) { PushStandard(L, "_G", "ipairs"); }},
    {"rawequal", [](lua_State* L) { PushStandard(L, "_G", "rawequal"); }},
    {"select", [](lua_State* L) { PushStandard(L, "_G", "select"); }},
    {"type", [](lua_State* L) { PushStandard(L, "_G", "type"); }},
    {"_VERSION", [](lua_State* L) { lua_pushliteral(L, LUA_VERSION); }}};

}  // namespace

std::span<const Member> BaseMembers() { return kMembers; }

}  // namespace kiwi::lua
