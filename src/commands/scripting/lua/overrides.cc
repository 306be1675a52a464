// Replaces functions inside the Lua library for which Lua offers no hook. The linker redirects the
// calls (see wrapped_symbols.cmake). docs/decisions/051-no-layout-in-results.md has the reasons.
//
// Some replacements make results equal on all nodes: the operator ^, number conversions, string
// comparison and weak tables. One refuses bytecode, and one hashes long strings in full. The rest
// protect the budget. Lua's count hook treats all instructions alike, although a single one may
// compare huge strings or copy thousands of values, so these wrappers charge for that extra work.
// Tables are replaced in table.cc.
#include <algorithm>
#include <cmath>
#include <cstdarg>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <new>
#include <span>
#include <utility>

#include "base/hash.h"
#include "commands/scripting/lua/internals.h"
#include "commands/scripting/lua/runtime.h"

namespace kiwi::lua {

RunningState::RunningState(lua_State* L) : outer_(std::exchange(overrides::t_running, L)) {}
RunningState::~RunningState() { overrides::t_running = outer_; }

void Surcharge(lua_State* L, int64_t work) {
  const HeapState* const heap = overrides::FindHeap(L);
  if (heap != nullptr && !Follows(heap->feature_level, keyspace::old::kCheapLua))
    overrides::Pay(L, work);
}

namespace overrides {

// Lua's original functions.
const Value* LuaMetafield(Table* metatable, int event,
                          void* name) asm("__real__Z10luaT_gettmP5Table3TMSP7TString");
void* LuaCapture(lua_State* L,
                 Value* local) asm("__real__Z14luaF_findupvalP9lua_StateP10lua_TValue");
void LuaReadToken(Lexer* lexer) asm("__real__Z9luaX_nextP8LexState");
Prototype* LuaParse(lua_State* L, void* input, void* buffer,
                    const char* name) asm("__real__Z11luaY_parserP9lua_StateP3ZioP7MbufferPKc");
const char* LuaNameLocal(const Prototype* function, int local,
                         int position) asm("__real__Z17luaF_getlocalnamePK5Protoii");
int LuaFindCall(lua_State* L, int level, lua_Debug* call) asm("__real_lua_getstack");
void LuaCollectStep(lua_State* L) asm("__real__Z9luaC_stepP9lua_State");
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
const Value* Metafield(Table* metatable, int event,
                       void* name) asm("__wrap__Z10luaT_gettmP5Table3TMSP7TString");
void* Intern(lua_State* L, const char* bytes,
             size_t size) asm("__wrap__Z12luaS_newlstrP9lua_StatePKcm");
void* Capture(lua_State* L, Value* local) asm("__wrap__Z14luaF_findupvalP9lua_StateP10lua_TValue");
void ReadToken(Lexer* lexer) asm("__wrap__Z9luaX_nextP8LexState");
Prototype* Parse(lua_State* L, void* input, void* buffer,
                 const char* name) asm("__wrap__Z11luaY_parserP9lua_StateP3ZioP7MbufferPKc");
const char* NameLocal(const Prototype* function, int local,
                      int position) asm("__wrap__Z17luaF_getlocalnamePK5Protoii");
int FindCall(lua_State* L, int level, lua_Debug* call) asm("__wrap_lua_getstack");
void CollectStep(lua_State* L) asm("__wrap__Z9luaC_stepP9lua_State");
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

// Returns the most registers that one instruction fills, in `function` and the functions inside it.
int WidestInstruction(const Prototype& function) {
  // Opcodes and operand positions, from Lua's lopcodes.h.
  enum Opcode { kLoadNil = 3, kCall = 28, kForIn = 33, kVararg = 37 };
  int widest = 0;
  for (const uint32_t instruction : std::span(function.code, function.code_size)) {
    const auto opcode = static_cast<int>(instruction & 0x3f);
    const auto a = static_cast<int>((instruction >> 6) & 0xff);
    const auto b = static_cast<int>(instruction >> 23);
    const auto c = static_cast<int>((instruction >> 14) & 0x1ff);
    if (opcode == kLoadNil) widest = std::max(widest, b - a);
    if (opcode == kVararg) widest = std::max(widest, b);
    if (opcode == kCall || opcode == kForIn) widest = std::max(widest, c);
  }
  for (const Prototype* const child : std::span(function.children, function.child_count))
    widest = std::max(widest, WidestInstruction(*child));
  return widest;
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

// Charges for capturing a local variable in a closure. Lua has to search the open upvalues from the
// top of the stack down to that variable.
void* Capture(lua_State* L, Value* local) {
  Owe(L, ValuesFrom(L, local) / 4);
  return LuaCapture(L, local);
}

// Charges for each token in proportion to the nesting depth, because the parser searches all
// enclosing functions for each name. That search passes their local variables, so an unusual number
// of them costs extra.
void ReadToken(Lexer* lexer) {
  constexpr int64_t kFreeLocalsMax = 128;
  int64_t locals = 0;
  for (const ParsedFunction* at = lexer->function; at != nullptr; at = at->enclosing)
    locals += at->active_locals;
  if (locals > kFreeLocalsMax) Surcharge(lexer->state, locals / 4);
  Pay(lexer->state, 2 * StateOf(lexer->state).c_calls);
  LuaReadToken(lexer);
}

// One instruction can fill 250 registers, as in `local a, b, c, ...`, and calls nothing that could
// charge for it. So a program that contains such a wide instruction pays more for all instructions.
Prototype* Parse(lua_State* L, void* input, void* buffer, const char* name) {
  constexpr int kRegistersPerUnit = 24;
  Prototype* const function = LuaParse(L, input, buffer, name);
  if (HeapState* const heap = FindHeap(L);
      heap != nullptr && !Follows(L, keyspace::old::kCheapLua)) {
    heap->instruction_work =
        std::max(heap->instruction_work, 1 + WidestInstruction(*function) / kRegistersPerUnit);
  }
  return function;
}

// Charges for naming a variable in an error message. Lua searches the function's local variables,
// and then all of its code up to `position`.
const char* NameLocal(const Prototype* function, int local, int position) {
  Surcharge(t_running, function->local_count / 4 + position);
  return LuaNameLocal(function, local, position);
}

// Charges for walking up the call stack, as error(text, level) does.
int FindCall(lua_State* L, int level, lua_Debug* call) {
  Surcharge(L, std::clamp(level, 0, StateOf(L).call_count));
  return LuaFindCall(L, level, call);
}

// Charges for a step of the garbage collector, which marks or sweeps a bounded number of objects.
// Allocations alone do not pay for it, because a few cheap strings can start a cycle over millions
// of tables.
void CollectStep(lua_State* L) {
  constexpr int64_t kStepVisits = 32;
  PayVisits(L, kStepVisits);
  LuaCollectStep(L);
}

// Replaces Lua's bytecode loader, because crafted bytecode can forge any value. The input goes to
// the source parser instead, which fails at the first byte.
void* LoadBytecode(lua_State* L, void* input, void* buffer, const char* name) {
  return Parse(L, input, buffer, name);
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
  Global& global = *StateOf(L).global;
  const std::string_view text(bytes, size);
  const uint32_t hash = HashString(L, text);
  String*& bucket = global.buckets[hash & static_cast<uint32_t>(global.bucket_count - 1)];
  String* string = bucket;
  const auto length_work = static_cast<int64_t>(size / 32);
  int64_t passed = 0;
  for (; string != nullptr; string = string->next, ++passed) {
    if (string->hash != hash) continue;
    if (std::string_view(string->bytes(), string->size) == text) break;
    Surcharge(L, length_work);
  }
  Pay(L, passed + length_work);
  if (passed > kFreeCollisionsMax) PayVisits(L, passed);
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
  Owe(L, kUnwindWork * StateOf(L).c_calls);
  LuaThrow(L, status);
}

// Each coroutine has its own instruction counter, and may finish before the count hook first runs.
// A coroutine is therefore charged one full hook interval when it starts.
int Resume(lua_State* L, int arguments) {
  Pay(L, lua_status(L) == LUA_YIELD ? 20 : kHookInstructions * HeapOf(L).instruction_work);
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

// Charges for converting text to a number. An extreme exponent needs arithmetic on long integers.
int ParseNumber(const char* text, lua_Number* number) {
  constexpr int kParseWork = 4;
  Pay(t_running, static_cast<int64_t>(std::strlen(text) / 4));
  const int parsed = LuaParseNumber(text, number);
  const bool has_exponent = std::isfinite(*number) && *number != 0;
  Surcharge(t_running, kParseWork + (has_exponent ? std::abs(std::ilogb(*number)) / 32 : 0));
  return parsed;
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
