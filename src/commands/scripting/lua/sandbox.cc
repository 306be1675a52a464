// The sandbox: the globals that scripts see, in read-only tables. Every call copies the
// interpreter's whole heap, so globals are created lazily to keep it small. A global is created
// when its name appears in a program being compiled, or else on first access.
#include <algorithm>
#include <initializer_list>
#include <map>
#include <string>

#include "base/check.h"
#include "commands/scripting/lua/runtime.h"

namespace kiwi::lua {

// --- Lua's own libraries ---
//
// The sandbox borrows functions from Lua's standard libraries. It opens them once, in a separate
// interpreter, because opening them leaves garbage that would be copied into each script's saved
// heap (heap.h).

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
    // Do not charge this one-time setup to the running script. A different script may trigger the
    // setup on each node, so charging it would make the nodes diverge.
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

// --- the sandbox ---

namespace {

int MissingGlobal(lua_State* L) {
  if (lua_type(L, 2) != LUA_TSTRING && lua_type(L, 2) != LUA_TNUMBER) {
    return luaL_error(L, "Script attempted to access nonexistent global variable");
  }
  return luaL_error(L, "Script attempted to access nonexistent global variable '%s'",
                    lua_tostring(L, 2));
}

// Implements __index(table, name): creates the named member, stores it and pushes it. Returns
// false for an unknown name.
bool MakeMember(lua_State* L, std::span<const Member> members) {
  constexpr int64_t kMostWork = 1000;  // upper bound for the work of creating a library
  if (lua_type(L, 2) != LUA_TSTRING) return false;
  const std::string_view name = StringAt(L, 2);
  for (const Member& member : members) {
    if (name != member.name) continue;
    Charge(L, kMostWork);
    member.push(L);
    lua_pushvalue(L, 2);
    lua_pushvalue(L, -2);
    lua_rawset(L, 1);
    return true;
  }
  return false;
}

int FindInRedis(lua_State* L) {
  if (!MakeMember(L, RedisMembers())) lua_pushnil(L);
  return 1;
}

void PushRedis(lua_State* L) {
  lua_newtable(L);
  lua_createtable(L, 0, 1);
  lua_pushcfunction(L, FindInRedis);
  lua_setfield(L, -2, "__index");
  lua_setmetatable(L, -2);
  Protect(L);
}

// Pushes the value of the global `server`, which is the same table as `redis`. Creates that table
// if necessary.
void PushServer(lua_State* L) {
  static constexpr Member kRedis[] = {{"redis", PushRedis}};
  PushSlot(L, kGlobals);
  MakeNamedMembers(L, kRedis, "redis");
  lua_getfield(L, -1, "redis");
  lua_replace(L, -2);
}

// Implements os.clock. The result must be the same on all nodes, so it is derived from the number
// of instructions executed rather than from real time.
int InstructionClock(lua_State* L) {
  constexpr double kSecondsPerHook = 5e-6;
  lua_pushnumber(L, RunOf(L).hooks * kSecondsPerHook);
  return 1;
}

void OpenOs(lua_State* L) {
  lua_createtable(L, 0, 1);
  lua_pushcfunction(L, InstructionClock);
  lua_setfield(L, -2, "clock");
}

void OpenCoroutine(lua_State* L) { OpenStandard(L, "coroutine"); }
void OpenTable(lua_State* L) { OpenStandard(L, "table"); }

template <void (*kOpen)(lua_State*)>
void PushLibrary(lua_State* L) {
  kOpen(L);
  Protect(L);
}

// Pushes the read-only table `string`, and makes string methods such as s:len() use it too.
void PushStringLibrary(lua_State* L) {
  PushLibrary<OpenString>(L);
  lua_pushliteral(L, "");
  lua_getmetatable(L, -1);
  lua_pushvalue(L, -3);
  lua_setfield(L, -2, "__index");
  lua_pop(L, 2);
}

constexpr Member kLibraries[] = {{"redis", PushRedis},
                                 {"server", PushServer},
                                 {"bit", PushLibrary<OpenBit>},
                                 {"cjson", PushLibrary<OpenJson>},
                                 {"cmsgpack", PushLibrary<OpenMsgpack>},
                                 {"coroutine", PushLibrary<OpenCoroutine>},
                                 {"math", PushLibrary<OpenMath>},
                                 {"os", PushLibrary<OpenOs>},
                                 {"string", PushStringLibrary},
                                 {"struct", PushLibrary<OpenStruct>},
                                 {"table", PushLibrary<OpenTable>},
                                 {"_G", [](lua_State* L) { lua_pushvalue(L, LUA_GLOBALSINDEX); }}};

int FindGlobal(lua_State* L) {
  return MakeMember(L, BaseMembers()) || MakeMember(L, kLibraries) ? 1 : MissingGlobal(L);
}

// Serves as the __index metamethod of strings until the table `string` has been created.
int FindMethod(lua_State* L) {
  lua_settop(L, 2);
  PushSlot(L, kGlobals);
  lua_getfield(L, -1, "string");
  lua_pushvalue(L, 2);
  lua_gettable(L, -2);
  return 1;
}

constexpr bool IsNameChar(char c) {
  return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || c == '_';
}

// Returns true if the text contains the name as a whole word.
bool Mentions(std::string_view text, std::string_view name) {
  for (size_t at = text.find(name); at != std::string_view::npos; at = text.find(name, at + 1)) {
    const size_t end = at + name.size();
    if ((at == 0 || !IsNameChar(text[at - 1])) && (end == text.size() || !IsNameChar(text[end]))) {
      return true;
    }
  }
  return false;
}
bool MentionsAny(std::string_view text, std::initializer_list<std::string_view> names) {
  return std::any_of(names.begin(), names.end(),
                     [text](std::string_view name) { return Mentions(text, name); });
}

// Returns true if the program may call a string function with method syntax, such as s:len().
bool MentionsMethod(std::string_view program) {
  for (size_t at = program.find(':'); at != std::string_view::npos; at = program.find(':', at)) {
    const size_t begin = ++at;
    while (at < program.size() && IsNameChar(program[at])) ++at;
    if (StandardFunction("string", program.substr(begin, at - begin)) != nullptr) return true;
  }
  return false;
}

}  // namespace

int RefuseChange(lua_State* L) { return luaL_error(L, "Attempt to modify a readonly table"); }

// The index at which the metatable of a read-only view (see Protect) stores the Lua registry, to
// mark the table as a view. Scripts can reach neither the registry nor that metatable, so they
// cannot forge the mark.
constexpr int kViewMark = 1;

void Protect(lua_State* L) {
  lua_newtable(L);
  lua_createtable(L, 1, 2);
  lua_pushvalue(L, LUA_REGISTRYINDEX);
  lua_rawseti(L, -2, kViewMark);
  lua_pushvalue(L, -3);
  lua_setfield(L, -2, "__index");
  lua_pushcfunction(L, RefuseChange);
  lua_setfield(L, -2, "__newindex");
  lua_setmetatable(L, -2);
  lua_replace(L, -2);
}

bool PushProtected(lua_State* L, int index) {
  if (lua_getmetatable(L, index) == 0) return false;
  lua_rawgeti(L, -1, kViewMark);
  const bool is_protected = lua_rawequal(L, -1, LUA_REGISTRYINDEX) != 0;
  lua_pop(L, 1);
  if (is_protected) {
    lua_pushliteral(L, "__index");
    lua_rawget(L, -2);
    lua_replace(L, -2);
  } else {
    lua_pop(L, 1);
  }
  return is_protected;
}

void MakeNamedMembers(lua_State* L, std::span<const Member> members, std::string_view text,
                      bool all) {
  for (const Member& member : members) {
    if (!all && !Mentions(text, member.name)) continue;
    lua_pushstring(L, member.name);
    lua_rawget(L, -2);
    const bool made = !lua_isnil(L, -1);
    lua_pop(L, 1);
    if (made) continue;
    member.push(L);
    lua_setfield(L, -2, member.name);
  }
}

void MakeNamed(lua_State* L, std::string_view program) {
  // A program that uses one of these names can reach globals or fields without naming them, so in
  // that case create them all.
  const bool all = MentionsAny(program, {"_G", "getmetatable", "load", "loadstring"});
  const bool all_fields = all || MentionsAny(program, {"next", "pairs", "rawget"});
  PushSlot(L, kGlobals);
  MakeNamedMembers(L, BaseMembers(), program, all);
  MakeNamedMembers(L, kLibraries, program, all);
  if (MentionsMethod(program)) MakeNamedMembers(L, kLibraries, "string");
  if (all || MentionsAny(program, {"redis", "server"})) {
    lua_getfield(L, -1, "redis");
    PushProtected(L, -1);
    MakeNamedMembers(L, RedisMembers(), program, all_fields);
    lua_pop(L, 2);
  }
  lua_pop(L, 1);
}

void MakeLoadGlobals(lua_State* L) {
  lua_newtable(L);
  OpenRedisForLoad(L);
  lua_createtable(L, 0, 1);
  lua_pushcfunction(L, MissingGlobal);
  lua_setfield(L, -2, "__index");
  lua_pushvalue(L, -1);
  lua_setmetatable(L, -4);
  lua_setmetatable(L, -2);
  Protect(L);
  lua_pushvalue(L, -1);
  lua_setfield(L, -3, "server");
  lua_setfield(L, -2, "redis");
  SetSlot(L, kLoadGlobals);
}

void MakeSandbox(lua_State* L) {
  lua_pushliteral(L, "");
  lua_createtable(L, 0, 1);
  lua_pushcfunction(L, FindMethod);
  lua_setfield(L, -2, "__index");
  lua_pushvalue(L, -1);
  lua_setmetatable(L, -3);
  Protect(L);  // Scripts must not change the metatables of types.
  SetSlot(L, kStringMeta);
  lua_pop(L, 1);

  lua_createtable(L, 0, 4);
  lua_createtable(L, 0, 1);
  lua_pushcfunction(L, FindGlobal);
  lua_setfield(L, -2, "__index");
  lua_setmetatable(L, -2);
  lua_pushvalue(L, -1);
  SetSlot(L, kGlobals);
  Protect(L);
  lua_getmetatable(L, -1);
  SetSlot(L, kGlobalsMeta);
  lua_replace(L, LUA_GLOBALSINDEX);

  lua_createtable(L, 0, 1);
  lua_pushcfunction(L, MissingGlobal);
  lua_setfield(L, -2, "__index");
  Protect(L);
  SetSlot(L, kGlobalsMetaView);
}

}  // namespace kiwi::lua
