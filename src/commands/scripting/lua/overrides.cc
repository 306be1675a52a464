// Replaces functions inside the Lua library for which Lua offers no hook. The linker redirects the
// calls (--wrap in src/CMakeLists.txt). See docs/decisions/051-no-layout-in-results.md.
//
// Some replacements make results equal on all nodes: the operator ^, number conversions, string
// comparison and weak tables. One refuses bytecode, and one hashes long strings in full. The rest
// protect the budget. Lua's count hook treats all instructions alike, although a single one may
// compare huge strings or rehash a huge table, so these wrappers charge for that extra work.
#include <climits>
#include <cstdarg>
#include <cstdio>
#include <cstring>
#include <new>
#include <utility>

#include "base/hash.h"
#include "commands/scripting/lua/runtime.h"

static_assert(LUA_VERSION_NUM == 501, "this file knows the internals of Lua 5.1");

namespace kiwi::lua {
namespace {

thread_local lua_State* t_running = nullptr;

}  // namespace

RunningState::RunningState(lua_State* L) : outer_(std::exchange(t_running, L)) {}
RunningState::~RunningState() { t_running = outer_; }

namespace overrides {

// Mirrors of TValue, Node, Table and TString from Lua's lobject.h. They are repeated here because
// Debian does not install that header.
struct Value {
  lua_Number number;
  int type;
};
struct Node {
  Value value;
  Value key;
  Node* next;
};
struct Table {
  void* next;
  uint8_t type, marks, flags;
  uint8_t log2_node_count;
  Table* metatable;
  Value* array;
  Node* nodes;
  Node* last_free;
  void* gray_list;
  int array_size;
};
struct String {
  String* next;
  uint8_t type, marks, keyword;
  uint32_t hash;
  size_t size;

  char* bytes() { return reinterpret_cast<char*>(this + 1); }
};
// Mirrors of the leading members of Lua's global_State and lua_State.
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
  void* call_and_stack[6];
  int stack_size, call_count;
  uint16_t c_calls;  // depth of nested C calls, including the parser's recursion
};
// A mirror of the leading members of Lua's LexState.
struct Lexer {
  void* position_and_tokens[7];
  lua_State* state;
};

// Lua's original functions.
const Value* LuaGet(Table* table, const Value* key) asm("_Z8luaH_getP5TablePK10lua_TValue");
int LuaNext(lua_State* L, Table* table,
            Value* key) asm("__real__Z9luaH_nextP9lua_StateP5TableP10lua_TValue");
const Value* LuaMetafield(Table* metatable, int event,
                          void* name) asm("__real__Z10luaT_gettmP5Table3TMSP7TString");
const Value* LuaGetAt(Table* table, int index) asm("_Z11luaH_getnumP5Tablei");
int LuaLength(Table* table) asm("__real__Z9luaH_getnP5Table");
Value* LuaSet(lua_State* L, Table* table,
              const Value* key) asm("__real__Z8luaH_setP9lua_StateP5TablePK10lua_TValue");
Value* LuaSetAt(lua_State* L, Table* table,
                int index) asm("__real__Z11luaH_setnumP9lua_StateP5Tablei");
void* LuaCapture(lua_State* L,
                 Value* local) asm("__real__Z14luaF_findupvalP9lua_StateP10lua_TValue");
void LuaReadToken(Lexer* lexer) asm("__real__Z9luaX_nextP8LexState");
void* LuaParse(lua_State* L, void* input, void* buffer,
               const char* name) asm("_Z11luaY_parserP9lua_StateP3ZioP7MbufferPKc");
void* LuaAllocate(lua_State* L, void* block, size_t old_size,
                  size_t size) asm("_Z13luaM_realloc_P9lua_StatePvmm");
void LuaResizeStrings(lua_State* L, int buckets) asm("_Z11luaS_resizeP9lua_Statei");
[[noreturn]] void LuaThrow(lua_State* L, int status) asm("__real__Z10luaD_throwP9lua_Statei");
int LuaResume(lua_State* L, int arguments) asm("__real_lua_resume");
void LuaGetElement(lua_State* L, int table, int index) asm("__real_lua_rawgeti");
int LuaParseNumber(const char* text, lua_Number* number) asm("__real__Z10luaO_str2dPKcPd");
int LuaReserveStack(lua_State* L, int values) asm("__real_lua_checkstack");

// Lua's original luaD_precall and luaD_poscall.
int LuaCall(lua_State* L, Value* function,
            int results) asm("__real__Z12luaD_precallP9lua_StateP10lua_TValuei");
int LuaReturn(lua_State* L, Value* first) asm("__real__Z12luaD_poscallP9lua_StateP10lua_TValue");

// The replacements, which Lua calls.
double Pow(double base, double exponent) asm("__wrap_pow");
lua_Integer ToInteger(lua_State* L, int index) asm("__wrap_lua_tointeger");
int Sprintf(char* out, const char* format, ...) asm("__wrap_sprintf");
int FortifiedSprintf(char* out, int flag, size_t size, const char* format,
                     ...) asm("__wrap___sprintf_chk");
int Next(lua_State* L, Table* table,
         Value* key) asm("__wrap__Z9luaH_nextP9lua_StateP5TableP10lua_TValue");
const Value* Metafield(Table* metatable, int event,
                       void* name) asm("__wrap__Z10luaT_gettmP5Table3TMSP7TString");
void* Intern(lua_State* L, const char* bytes,
             size_t size) asm("__wrap__Z12luaS_newlstrP9lua_StatePKcm");
int Length(Table* table) asm("__wrap__Z9luaH_getnP5Table");
Value* Set(lua_State* L, Table* table,
           const Value* key) asm("__wrap__Z8luaH_setP9lua_StateP5TablePK10lua_TValue");
Value* SetAt(lua_State* L, Table* table,
             int index) asm("__wrap__Z11luaH_setnumP9lua_StateP5Tablei");
void* Capture(lua_State* L, Value* local) asm("__wrap__Z14luaF_findupvalP9lua_StateP10lua_TValue");
void ReadToken(Lexer* lexer) asm("__wrap__Z9luaX_nextP8LexState");
void* LoadBytecode(lua_State* L, void* input, void* buffer,
                   const char* name) asm("__wrap__Z11luaU_undumpP9lua_StateP3ZioP7MbufferPKc");
void Throw(lua_State* L, int status) asm("__wrap__Z10luaD_throwP9lua_Statei");
int Resume(lua_State* L, int arguments) asm("__wrap_lua_resume");
void GetElement(lua_State* L, int table, int index) asm("__wrap_lua_rawgeti");
int Compare(const char* left, const char* right) asm("__wrap_strcoll");
int ParseNumber(const char* text, lua_Number* number) asm("__wrap__Z10luaO_str2dPKcPd");
int ReserveStack(lua_State* L, int values) asm("__wrap_lua_checkstack");
int Call(lua_State* L, Value* function,
         int results) asm("__wrap__Z12luaD_precallP9lua_StateP10lua_TValuei");
int Return(lua_State* L, Value* first) asm("__wrap__Z12luaD_poscallP9lua_StateP10lua_TValue");

namespace {

const State& StateOf(lua_State* L) { return *reinterpret_cast<const State*>(L); }

// Returns the heap of `L`. Returns null if `L` is null, or if it is the helper interpreter that
// holds Lua's standard libraries (sandbox.cc) and has no budget.
HeapState* FindHeap(lua_State* L) {
  if (L == nullptr) return nullptr;
  const Global& global = *StateOf(L).global;
  return global.allocate == HeapState::Allocate ? static_cast<HeapState*>(global.allocator)
                                                : nullptr;
}

// Charges `work` but never throws, for callers that cannot handle an exception. If the budget is
// used up, the next Pay or Charge ends the script.
void Owe(lua_State* L, int64_t work) {
  if (HeapState* const heap = FindHeap(L)) heap->budget -= work;
}

void Pay(lua_State* L, int64_t work) {
  HeapState* const heap = FindHeap(L);
  if (heap == nullptr) return;
  heap->budget -= work;
  if (heap->budget < 0) [[unlikely]]
    RaiseStop(L);
}

// Hashes long strings in full, because Lua's own hash skips bytes and so makes similar strings
// collide. Short strings keep Lua's hash, so that tables have the same order as in Valkey.
uint32_t HashString(lua_State* L, std::string_view text) {
  constexpr size_t kLongBytesMin = 32;
  if (text.size() >= kLongBytesMin) {
    const HeapState* const heap = FindHeap(L);
    return static_cast<uint32_t>(Hash64(text, heap != nullptr ? heap->hash_seed : 0));
  }
  auto hash = static_cast<uint32_t>(text.size());
  for (auto c = text.rbegin(); c != text.rend(); ++c) {
    hash ^= (hash << 5) + (hash >> 2) + static_cast<uint8_t>(*c);
  }
  return hash;
}

// Charges for a long list of arguments or results. A short list is included in the instruction's
// cost.
void ChargeValues(lua_State* L, int64_t values) {
  constexpr int kFreeValuesMax = 16;
  if (values > kFreeValuesMax) Pay(L, values);
}

int64_t ValuesFrom(lua_State* L, const Value* first) { return StateOf(L).top - first; }

// Works like vsprintf. For LUA_NUMBER_FMT, with which Lua prints numbers, it also charges the
// script and drops the sign of a NaN, which differs between processors.
int PrintWithoutNanSign(char* out, const char* format, va_list arguments) {
  if (std::strcmp(format, LUA_NUMBER_FMT) != 0) return std::vsprintf(out, format, arguments);
  Owe(t_running, kNumberTextWork);
  return std::snprintf(out, LUAI_MAXNUMBER2STR, LUA_NUMBER_FMT,
                       CanonicalNumber(va_arg(arguments, double)));
}

size_t NodeCount(const Table& table) { return size_t{1} << table.log2_node_count; }

// Calls kSet to insert a key. If the insertion rehashes the table, charges the script for the
// table's array part, which every rehash scans in full.
template <auto kSet, typename Key>
Value* SetAndCharge(lua_State* L, Table* table, Key key) {
  const Node* const nodes = table->nodes;
  Value* const value = kSet(L, table, key);
  if (table->nodes != nodes) Owe(L, table->array_size / 4);
  return value;
}

// Returns the key's position in traversal order, or 0 if the key is missing.
size_t PlaceOf(Table* table, const Value* key) {
  const auto value = reinterpret_cast<uintptr_t>(LuaGet(table, key));
  const auto array_size = static_cast<size_t>(table->array_size);
  const size_t in_array = (value - reinterpret_cast<uintptr_t>(table->array)) / sizeof(Value);
  if (in_array < array_size) return in_array;
  const size_t in_nodes = (value - reinterpret_cast<uintptr_t>(table->nodes)) / sizeof(Node);
  return in_nodes < NodeCount(*table) ? array_size + in_nodes : 0;
}

}  // namespace

double Pow(double base, double exponent) { return Power(t_running, base, exponent); }

lua_Integer ToInteger(lua_State* L, int index) { return TruncateToInt64(lua_tonumber(L, index)); }

int Sprintf(char* out, const char* format, ...) {
  va_list arguments;
  va_start(arguments, format);
  const int size = PrintWithoutNanSign(out, format, arguments);
  va_end(arguments);
  return size;
}

int FortifiedSprintf(char* out, int, size_t, const char* format, ...) {
  va_list arguments;
  va_start(arguments, format);
  const int size = PrintWithoutNanSign(out, format, arguments);
  va_end(arguments);
  return size;
}

// A table keeps the slots of removed entries, so one step of a traversal may skip millions of them.
// In a large table, each step is charged for the slots that it skips.
int Next(lua_State* L, Table* table, Value* key) {
  constexpr size_t kSmallPlacesMax = 64;
  constexpr size_t kPlacesPerUnit = 4;
  Pay(L, 2);
  const size_t places = static_cast<size_t>(table->array_size) + NodeCount(*table);
  if (places <= kSmallPlacesMax) return LuaNext(L, table, key);
  const size_t from = PlaceOf(table, key);
  const int found = LuaNext(L, table, key);
  const size_t to = found != 0 ? PlaceOf(table, key) : places;
  Pay(L, static_cast<int64_t>((to - from) / kPlacesPerUnit));
  return found;
}

Value* Set(lua_State* L, Table* table, const Value* key) {
  return SetAndCharge<LuaSet>(L, table, key);
}

Value* SetAt(lua_State* L, Table* table, int index) {
  return SetAndCharge<LuaSetAt>(L, table, index);
}

// Wraps the length operator #. Beyond a table's array part, Lua finds the length by doubling an
// index until it reaches a nil value. If the index would overflow, Lua scans the table linearly
// from 1 instead. This function detects that case and charges for the scan.
int Length(Table* table) {
  const int length = LuaLength(table);
  if (length < table->array_size || table->log2_node_count == 0) return length;
  int index = table->array_size + 1;
  for (; LuaGetAt(table, index)->type != LUA_TNIL; index *= 2) {
    if (index >= INT_MAX / 2) {
      Pay(t_running, length);
      break;
    }
  }
  return length;
}

// Charges for capturing a local variable in a closure. Lua has to search the open upvalues from the
// top of the stack down to that variable.
void* Capture(lua_State* L, Value* local) {
  Owe(L, ValuesFrom(L, local) / 4);
  return LuaCapture(L, local);
}

// Charges for each token in proportion to the nesting depth, because the parser searches all
// enclosing functions for each name.
void ReadToken(Lexer* lexer) {
  Pay(lexer->state, 2 * StateOf(lexer->state).c_calls);
  LuaReadToken(lexer);
}

// Replaces Lua's bytecode loader, because crafted bytecode can forge any value. The input goes to
// the source parser instead, which fails at the first byte.
void* LoadBytecode(lua_State* L, void* input, void* buffer, const char* name) {
  return LuaParse(L, input, buffer, name);
}

// Looks up a metamethod. Charges for each lookup, because one instruction may follow a chain of a
// hundred metatables. Also hides __mode to disable weak tables, which would reveal when the garbage
// collector has run.
const Value* Metafield(Table* metatable, int event, void* name) {
  constexpr int kModeEvent = 3;  // TM_MODE
  if (event == kModeEvent) return nullptr;
  Owe(t_running, 1);
  return LuaMetafield(metatable, event, name);
}

// Finds or creates the interned copy of a string. Charges for its length, and for each collision in
// its hash bucket.
void* Intern(lua_State* L, const char* bytes, size_t size) {
  constexpr uint8_t kWhites = 3;  // The collector's two colors for unmarked objects.
  Global& global = *StateOf(L).global;
  const std::string_view text(bytes, size);
  const uint32_t hash = HashString(L, text);
  String*& bucket = global.buckets[hash & static_cast<uint32_t>(global.bucket_count - 1)];
  String* string = bucket;
  size_t passed = 0;
  for (; string != nullptr; string = string->next, ++passed) {
    if (string->hash == hash && std::string_view(string->bytes(), string->size) == text) break;
  }
  Pay(L, static_cast<int64_t>(passed + size / 32));
  if (string != nullptr) {
    // If the string is marked with the previous collection cycle's white, it is garbage that has
    // not been freed yet. Flip its color to revive it.
    if ((string->marks & ~global.current_white & kWhites) != 0) string->marks ^= kWhites;
    return string;
  }
  string = new (LuaAllocate(L, nullptr, 0, sizeof(String) + size + 1))
      String{.next = bucket,
             .type = LUA_TSTRING,
             .marks = static_cast<uint8_t>(global.current_white & kWhites),
             .keyword = 0,
             .hash = hash,
             .size = size};
  string->bytes()[text.copy(string->bytes(), size)] = '\0';
  bucket = string;
  if (++global.string_count > static_cast<uint32_t>(global.bucket_count)) {
    LuaResizeStrings(L, 2 * global.bucket_count);
  }
  return string;
}

// Charges for raising a Lua error. Errors are C++ exceptions, whose cost grows with the number of C
// calls to unwind.
void Throw(lua_State* L, int status) {
  constexpr int64_t kUnwindWork = 200;
  Owe(L, kUnwindWork * StateOf(L).c_calls);
  LuaThrow(L, status);
}

// Each coroutine has its own instruction counter, and may finish before the count hook first runs.
// A coroutine is therefore charged one full hook interval when it starts.
int Resume(lua_State* L, int arguments) {
  Pay(L, lua_status(L) == LUA_YIELD ? 20 : kHookInstructions);
  return PassStop(L, LuaResume(L, arguments));
}

// Wraps lua_rawgeti to charge for each element read. This meters the loops in Lua's table library,
// such as sort, insert and concat.
void GetElement(lua_State* L, int table, int index) {
  Pay(L, 2);
  LuaGetElement(L, table, index);
}

// Replaces strcoll. Compares as in the C locale, and charges for the length of the common prefix.
// When strings contain NULs, Lua calls this once for each NUL-separated part.
int Compare(const char* left, const char* right) {
  size_t equal = 0;
  while (left[equal] != 0 && left[equal] == right[equal]) ++equal;
  Pay(t_running, static_cast<int64_t>(1 + equal / 8));
  return static_cast<uint8_t>(left[equal]) - static_cast<uint8_t>(right[equal]);
}

int ParseNumber(const char* text, lua_Number* number) {
  Pay(t_running, static_cast<int64_t>(std::strlen(text) / 4));
  return LuaParseNumber(text, number);
}

// Reserves stack space and charges for it. This meters functions that return many values, such as
// unpack and string.byte.
int ReserveStack(lua_State* L, int values) {
  const int reserved = LuaReserveStack(L, values);
  if (reserved != 0) ChargeValues(L, values);
  return reserved;
}

// The Call and Return wrappers charge for the number of values passed, because a single instruction
// can copy an entire vararg list (`...`).
int Call(lua_State* L, Value* function, int results) {
  ChargeValues(L, ValuesFrom(L, function));
  return LuaCall(L, function, results);
}

int Return(lua_State* L, Value* first) {
  ChargeValues(L, ValuesFrom(L, first));
  return LuaReturn(L, first);
}

}  // namespace overrides
}  // namespace kiwi::lua
