// The sandbox borrows functions from Lua's own libraries. These are opened once, in a separate
// interpreter, so that their garbage does not end up in every program's image.
#include <map>
#include <string>

#include "base/check.h"
#include "script/overrides.h"
#include "script/runtime.h"

namespace kiwi::script {
namespace {

struct StandardMember {
  lua_CFunction function = nullptr;  // null for a numeric constant
  lua_CFunction upvalue = nullptr;
  lua_Number number = 0;
};
using StandardLibrary = std::map<std::string, StandardMember, std::less<>>;

// Pops a library's table and returns its members.
StandardLibrary TakeLibrary(lua_State* L) {
  StandardLibrary library;
  for (lua_pushnil(L); lua_next(L, -2) != 0; lua_pop(L, 1)) {
    StandardMember member;
    if (lua_iscfunction(L, -1) != 0) {
      member.function = lua_tocfunction(L, -1);
      if (lua_getupvalue(L, -1, 1) != nullptr) {
        member.upvalue = lua_tocfunction(L, -1);
        lua_pop(L, 1);
      }
    } else if (lua_type(L, -1) == LUA_TNUMBER) {
      member.number = lua_tonumber(L, -1);
    } else {
      continue;
    }
    library.emplace(lua_tostring(L, -2), member);
  }
  lua_pop(L, 1);
  return library;
}

const StandardLibrary& LibraryOf(std::string_view name) {
  using Libraries = std::map<std::string_view, StandardLibrary>;
  static const Libraries& libraries = *new Libraries([] {
    // Do not charge the script that happens to run first, or nodes would diverge.
    const RunningState no_script(nullptr);
    lua_State* const L = luaL_newstate();
    KIWI_CHECK(L != nullptr, "no memory for Lua's libraries");
    for (const lua_CFunction open : {luaopen_base, luaopen_string, luaopen_table, luaopen_math}) {
      lua_pushcfunction(L, open);
      lua_call(L, 0, 0);
    }
    Libraries all;
    for (const char* const library : {"_G", "coroutine", "string", "table", "math"}) {
      lua_getglobal(L, library);
      all[library] = TakeLibrary(L);
    }
    lua_close(L);
    return all;
  }());
  return libraries.find(name)->second;
}

void PushMember(lua_State* L, const StandardMember& member) {
  if (member.function == nullptr) return lua_pushnumber(L, member.number);
  if (member.upvalue != nullptr) lua_pushcfunction(L, member.upvalue);
  lua_pushcclosure(L, member.function, member.upvalue != nullptr ? 1 : 0);
}

}  // namespace

lua_CFunction StandardFunction(std::string_view library, std::string_view name) {
  const StandardLibrary& members = LibraryOf(library);
  const auto found = members.find(name);
  return found == members.end() ? nullptr : found->second.function;
}

void PushStandard(lua_State* L, std::string_view library, std::string_view name) {
  PushMember(L, LibraryOf(library).find(name)->second);
}

void OpenStandard(lua_State* L, std::string_view library) {
  const StandardLibrary& members = LibraryOf(library);
  lua_createtable(L, 0, static_cast<int>(members.size()));
  for (const auto& [name, member] : members) {
    PushMember(L, member);
    lua_setfield(L, -2, name.c_str());
  }
}

}  // namespace kiwi::script
