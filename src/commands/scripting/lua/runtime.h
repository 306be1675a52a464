// Internals of this folder, shared by the interpreter and the sandbox's libraries. Lua is built as
// C++, so its errors are exceptions and destructors run.
#pragma once

#include <cmath>
#include <cstdint>
#include <limits>
#include <lua5.1/lua.hpp>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "commands/scripting/lua/function.h"
#include "commands/scripting/lua/heap.h"
#include "commands/scripting/lua/host.h"
#include "commands/scripting/lua/library_state.h"
#include "keyspace/old_rules.h"
#include "net/resp/reply_writer.h"

struct lua_State;

namespace kiwi::lua {

// The count hook, which charges the script's budget, runs once per this many VM instructions.
inline constexpr int kHookInstructions = 1000;

// The work charged for converting one number to text.
inline constexpr int64_t kNumberTextWork = 40;

// The work charged for each nested C call that an error unwinds.
inline constexpr int64_t kUnwindWork = 200;

// The state of one script call, or of loading one library.
struct Run {
  Host* host = nullptr;
  uint64_t random_state = 0;                   // math.random uses the low 48 bits
  int resp_version = 2;                        // for the replies that the script sees
  std::vector<Function>* registers = nullptr;  // collects a library's functions while it is loading
  uint32_t hooks = 0;                          // number of times that the count hook has run
  size_t held_bytes = 0;                       // total size of all HeldBuffers

  const LibraryState* library = nullptr;   // null if the call has no state that it must keep
  std::string_view image = {};             // the image from which the call has started
  std::string_view changed_variable = {};  // set with Stop::kChangedLibrary
  // The work budget at or below which the next comparison of the library's state is free.
  int64_t compare_at_budget = std::numeric_limits<int64_t>::max();
};

inline HeapState& HeapOf(lua_State* L) {
  void* state = nullptr;
  lua_getallocf(L, &state);
  return *static_cast<HeapState*>(state);
}
inline bool Follows(lua_State* L, keyspace::OldRule rule) {
  return Follows(HeapOf(L).feature_level, rule);
}
inline Run& RunOf(lua_State* L) { return *static_cast<Run*>(HeapOf(L).run); }

// Raises an error unless a buffer outside the Lua heap may have `bytes`. Under a lowered limit, the
// buffer and its later copy must fit beside the live objects.
inline void CheckBuffer(lua_State* L, size_t bytes) {
  HeapState& heap = HeapOf(L);
  if (!heap.Allows(heap.bytes_max < Heap::kBytes ? heap.used + 2 * bytes : bytes))
    luaL_error(L, "not enough memory");
}

// Accounts for a buffer that a library function, such as gsub, keeps outside the Lua heap while it
// calls back into the script. Such calls can nest, so the constructor raises an error if all held
// buffers together exceed the limit of the heap.
class HeldBuffer {
 public:
  HeldBuffer(lua_State* L, std::string_view buffer) : run_(RunOf(L)), before_(run_.held_bytes) {
    CheckBuffer(L, before_ + buffer.size());
    run_.held_bytes += buffer.size();
  }
  ~HeldBuffer() { run_.held_bytes = before_; }
  HeldBuffer(const HeldBuffer&) = delete;
  HeldBuffer& operator=(const HeldBuffer&) = delete;

 private:
  Run& run_;
  const size_t before_;
};

// Ends the script for the reason in HeapState::stop.
[[noreturn]] void RaiseStop(lua_State* L);
// Ends the call if it has changed the state of its library. Run::library must be set.
void StopIfLibraryChanged(lua_State* L);
// Charges work to the script's budget, and ends the script if the budget is used up.
void Charge(lua_State* L, int64_t work);
// Works like Charge, for work that is free by keyspace::old::kCheapLua. Does nothing if `L` is
// null.
void Surcharge(lua_State* L, int64_t work);
// Charges a recursive encoder or decoder for a container at `depth`. An error would have to
// unwind each level, which takes far longer than entering it.
inline void ChargeNesting(lua_State* L, int depth) {
  constexpr int kFreeDepthMax = 16;
  if (depth > kFreeDepthMax) Surcharge(L, kUnwindWork);
}
// Returns an upper bound for the work of compiling the text.
int64_t CompileWork(std::string_view text);
// Re-raises a stop that a protected call has caught, so that scripts cannot catch it. If the script
// has not been stopped, returns `status`, the result of lua_pcall, lua_resume or luaL_loadbuffer.
// Call this before reading the stack: when Lua catches a foreign exception such as a stop, it
// leaves an uninitialized slot in place of the error value.
inline int PassStop(lua_State* L, int status) {
  // An error handler that keeps failing overflows the C stack. Lua then unwinds that stack without
  // passing through overrides.cc, which charges for all other errors.
  if (status == LUA_ERRERR && !Follows(L, keyspace::old::kCheapLua)) [[unlikely]]
    HeapOf(L).budget -= kUnwindWork * LUAI_MAXCCALLS;
  if (status < 0 || HeapOf(L).stop != Stop::kNone || HeapOf(L).budget < 0) [[unlikely]]
    RaiseStop(L);
  return status;
}
// Raises a table {err = text}, as the functions of `redis` do.
[[noreturn]] void RaiseError(lua_State* L, std::string_view text);

inline std::string_view StringAt(lua_State* L, int index) {
  size_t size = 0;
  const char* const bytes = lua_tolstring(L, index, &size);
  return {bytes, size};
}
// Returns `text` up to its first NUL, as Redis and Lua read a C string.
inline std::string_view UpToNul(std::string_view text) { return text.substr(0, text.find('\0')); }
// Works like UpToNul, for the texts that version 0.9 kept whole.
inline std::string_view AsCString(lua_State* L, std::string_view text) {
  return Follows(L, keyspace::old::kOwnLuaCorners) ? text : UpToNul(text);
}
// Cuts an argument to 32 bits, as Valkey does.
inline lua_Integer AsCInt(lua_State* L, lua_Integer number) {
  return Follows(L, keyspace::old::kOwnLuaCorners) ? number : static_cast<int>(number);
}
inline std::string_view CheckString(lua_State* L, int argument) {
  size_t size = 0;
  const char* const bytes = luaL_checklstring(L, argument, &size);
  return {bytes, size};
}
inline void PushString(lua_State* L, std::string_view text) {
  lua_pushlstring(L, text.data(), text.size());
}

// Replaces any NaN with one fixed NaN, because the sign and payload of a NaN differ between
// processors. Every number must pass through this function before it is converted to text or bytes.
inline double CanonicalNumber(double number) {
  return std::isnan(number) ? std::numeric_limits<double>::quiet_NaN() : number;
}
// Drops the fraction. NaN and numbers out of range give INT64_MIN on all processors, as in Redis on
// x86-64.
inline int64_t TruncateToInt64(double number) {
  return number >= -0x1.0p63 && number < 0x1.0p63 ? static_cast<int64_t>(number) : INT64_MIN;
}
// Returns base^exponent, correctly rounded, and charges the script unless `L` is null.
double Power(lua_State* L, double base, double exponent);

// Indexes in the Lua registry.
enum Slot : int {
  kGlobals = 1,       // the real globals, of which _G is a read-only view
  kGlobalsMeta,       // the metatable of _G
  kLoadGlobals,       // the globals while a library is loading
  kStringMeta,        // the metatable of strings, read-only
  kGlobalsMetaView,   // the metatable of _G as scripts see it
  kLibraryFunctions,  // a library's callbacks by name, or a script's compiled chunk
  kObjectNumbers,     // the objects that tostring has seen, with their numbers
};
inline void PushSlot(lua_State* L, Slot slot) { lua_rawgeti(L, LUA_REGISTRYINDEX, slot); }
inline void SetSlot(lua_State* L, Slot slot) { lua_rawseti(L, LUA_REGISTRYINDEX, slot); }

// Replaces the table on top of the stack with a read-only view: a proxy that forwards reads to the
// table and refuses writes.
void Protect(lua_State* L);
// If the value at `index` is a view made by Protect, pushes the underlying table and returns true.
// That table is writable, so it must never reach a script.
bool PushProtected(lua_State* L, int index);
int RefuseChange(lua_State* L);  // Raises the error for a write to a view.

// Builds the sandbox. Globals and the fields of `redis` are created lazily.
void MakeSandbox(lua_State* L);
// Creates in advance the globals and `redis` fields that appear in the program's text. They then
// become part of the program's cached heap image, and need not be created again in each call.
void MakeNamed(lua_State* L, std::string_view program);
// Creates the globals that a library sees while it is loading. The only one is `redis` (also named
// `server`), and reading an unknown field of it raises an error.
void MakeLoadGlobals(lua_State* L);

// A lazily created field of a table.
struct Member {
  const char* name;
  void (*push)(lua_State* L);
};
template <lua_CFunction kFunction>
void PushFunction(lua_State* L) {
  lua_pushcfunction(L, kFunction);
}
// Adds to the table on top of the stack each of `members` whose name appears in `text`, or every
// member if `all` is true.
void MakeNamedMembers(lua_State* L, std::span<const Member> members, std::string_view text,
                      bool all = false);
std::span<const Member> BaseMembers();   // the global functions
std::span<const Member> RedisMembers();  // the fields of `redis`

// Each of these creates one library and leaves its table on the stack.
void OpenString(lua_State* L);
void OpenMath(lua_State* L);
void OpenBit(lua_State* L);
void OpenJson(lua_State* L);
void OpenMsgpack(lua_State* L);
void OpenStruct(lua_State* L);
void OpenRedisForLoad(lua_State* L);

// Looks up a function in one of Lua's standard libraries: "_G", "coroutine", "string", "table" or
// "math". Returns null if there is no such function.
lua_CFunction StandardFunction(std::string_view library, std::string_view name);
void PushStandard(lua_State* L, std::string_view library, std::string_view name);
void OpenStandard(lua_State* L, std::string_view library);  // pushes a table of all members

// Adds `functions` to the table on top of the stack.
inline void SetFunctions(lua_State* L, const luaL_Reg* functions) {
  luaL_register(L, nullptr, functions);
}

// --- overrides.cc ---

// Marks `L` as this thread's running interpreter for the current scope, so that overrides.cc can
// charge work to it.
class RunningState {
 public:
  explicit RunningState(lua_State* L);
  ~RunningState();
  RunningState(const RunningState&) = delete;
  RunningState& operator=(const RunningState&) = delete;

 private:
  lua_State* const outer_;
};

// --- reply.cc ---

// Converts one complete RESP reply to a Lua value, as Valkey does, and pushes it.
void PushReply(lua_State* L, std::string_view reply);
// Pops a Lua value and writes it as a reply, as Valkey does. `script_resp3` means that the script
// called redis.setresp(3).
void WriteValue(lua_State* L, bool script_resp3, resp::ReplyWriter& reply);

}  // namespace kiwi::lua
