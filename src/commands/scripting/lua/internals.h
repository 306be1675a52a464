// Lua's private data structures, and the means to charge a script from inside Lua. Use this header
// only for what Lua's public interface cannot do.
#pragma once

#include <cstddef>
#include <cstdint>

#include "commands/scripting/lua/heap.h"
#include "commands/scripting/lua/runtime.h"

static_assert(LUA_VERSION_NUM == 501, "this file knows the internals of Lua 5.1");

namespace kiwi::lua::overrides {

// The collector's colors, in the field `marks` of an object. Unmarked objects have one of two
// whites.
inline constexpr uint8_t kWhites = 3;
inline constexpr uint8_t kBlack = 4;

// Mirrors of GCheader, TString, TValue, Node, Table and Proto from Lua's lobject.h. They are
// repeated here because Debian does not install that header.
struct Object {
  Object* next;
  uint8_t type, marks;
};
struct String {
  String* next;
  uint8_t type, marks, keyword;
  uint32_t hash;
  size_t size;

  char* bytes() { return reinterpret_cast<char*>(this + 1); }
};
struct Value {
  union {
    lua_Number number;
    int boolean;
    void* pointer;
  };
  int type;
};
struct Node {
  Value value;
  Value key;
  Node* next;
};
struct Table {
  void* next;
  uint8_t type, marks;
  uint8_t absent_metamethods;  // a cache, with one bit for each event
  uint8_t log2_node_count;
  Table* metatable;
  Value* array;
  Node* nodes;
  Node* last_free;  // All nodes from here on have a key.
  void* gray_list;
  int array_size;
};
struct Prototype {
  void* next;
  uint8_t type, marks;
  Value* constants;
  uint32_t* code;
  Prototype** children;
  void* lines_and_locals[2];
  String** upvalue_names;
  String* source;
  int upvalue_count, constant_count, code_size, line_count, child_count, local_count;
};
// Mirrors of the leading members of UpVal and Closure. The upvalues follow a Closure: as Values for
// a C function, and otherwise as pointers to Upvalues.
struct Upvalue {
  void* next;
  uint8_t type, marks;
  Value* value;
};
struct Closure {
  void* next;
  uint8_t type, marks, is_c, upvalue_count;
  void* gray_list;
  Table* environment;
  void* code;  // a Prototype, or a C function
};
// Mirrors of the leading members of Lua's CallInfo, global_State and lua_State.
struct Frame {
  void* stack_and_code[4];
  int wanted_results;
};
struct Global {
  String** buckets;
  uint32_t string_count;
  int bucket_count;
  lua_Alloc allocate;
  void* allocator;
  uint8_t current_white;
};
struct State {
  void* next;
  uint8_t type, marks, status;
  Value* top;
  Value* base;
  Global* global;
  Frame* frame;
  void* code_and_stack[5];
  int stack_size, call_count;
  uint16_t c_calls;  // depth of nested C calls, including the parser's recursion
};
// Mirrors of the leading members of Lua's FuncState and LexState.
struct ParsedFunction {
  void* prototype_and_constants[2];
  ParsedFunction* enclosing;
  void* lexer_state_and_block[3];
  int counters[6];
  int16_t local_count;
  uint8_t active_locals;
};
struct Lexer {
  void* position_and_tokens[6];
  ParsedFunction* function;
  lua_State* state;
};

// Lua's luaM_realloc_, which raises an error if there is no memory.
void* LuaAllocate(lua_State* L, void* block, size_t old_size,
                  size_t size) asm("_Z13luaM_realloc_P9lua_StatePvmm");

// The interpreter of the innermost RunningState, for functions to which Lua passes none.
inline thread_local lua_State* t_running = nullptr;

inline const State& StateOf(lua_State* L) { return *reinterpret_cast<const State*>(L); }

// Returns the heap of `L`. Returns null if `L` is null, or if it is the helper interpreter that
// holds Lua's standard libraries (sandbox.cc) and has no budget.
inline HeapState* FindHeap(lua_State* L) {
  if (L == nullptr) return nullptr;
  const Global& global = *StateOf(L).global;
  return global.allocate == HeapState::Allocate ? static_cast<HeapState*>(global.allocator)
                                                : nullptr;
}

// Charges `work` but never throws, for callers that cannot handle an exception. If the budget is
// used up, the next Pay or Charge ends the script.
inline void Owe(lua_State* L, int64_t work) {
  if (HeapState* const heap = FindHeap(L)) heap->budget -= work;
}

inline void Pay(lua_State* L, int64_t work) {
  HeapState* const heap = FindHeap(L);
  if (heap == nullptr) return;
  heap->budget -= work;
  if (heap->budget < 0) [[unlikely]]
    RaiseStop(L);
}

// Charges for visiting objects that are scattered over the heap. A visit costs more once the
// heap has outgrown the processor's cache.
inline void PayVisits(lua_State* L, int64_t visits) {
  constexpr size_t kCachedBytes = 4 << 20;
  constexpr int64_t kCacheMissWork = 4;
  if (const HeapState* const heap = FindHeap(L))
    Surcharge(L, heap->used > kCachedBytes ? kCacheMissWork * visits : visits);
}

// An instruction's price includes passing this many colliding keys, which covers nearly all lookups
// in ordinary tables.
inline constexpr int64_t kFreeCollisionsMax = 4;

}  // namespace kiwi::lua::overrides
