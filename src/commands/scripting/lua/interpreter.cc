#include "commands/scripting/lua/interpreter.h"

#include <algorithm>
#include <memory>
#include <utility>

#include "base/check.h"
#include "base/clock.h"
#include "base/random.h"
#include "commands/scripting/lua/runtime.h"

namespace kiwi::lua {
namespace {

constexpr int kHooksBetweenPolls = 8;

constexpr size_t kParsedWithoutCollector = 8 << 10;

// The garbage collector does not run until the heap reaches this size, so small scripts never pay
// for a collection.
constexpr size_t kFirstCollectionBytes = 256 << 10;

// Runs a collection. The next one starts when memory use has doubled and exceeds
// kFirstCollectionBytes.
void CollectOnce(lua_State* L) {
  const size_t percent = kFirstCollectionBytes * 100 / HeapOf(L).used;
  lua_gc(L, LUA_GCSETPAUSE, static_cast<int>(std::max<size_t>(percent, 200)));
  lua_gc(L, LUA_GCCOLLECT, 0);
  lua_gc(L, LUA_GCSETPAUSE, 200);
}

// Returns CallResult::setup_work. Nodes differ in the images that they have cached, so a call pays
// a share of the load unless it repeats the previous program. A transaction that defeats the cache
// takes kCallsPerLoad times as long as its charge at worst.
int64_t SetupWork(const ScriptCall& call, int64_t load_work, size_t image_bytes) {
  constexpr int64_t kCallsPerLoad = 8;
  return (call.repeats_program ? 0 : load_work / kCallsPerLoad) +
         static_cast<int64_t>(image_bytes / 64);
}

// Thrown by RaiseStop to end a script. Lua's protected calls catch this exception like any Lua
// error, so code that makes a protected call must rethrow it with PassStop.
struct StopException {};

// Strips the #! line, but keeps its line break so that line numbers stay correct.
std::string_view WithoutHead(std::string_view text) {
  if (!text.starts_with("#!")) return text;
  const size_t end = text.find('\n');
  return end == std::string_view::npos ? std::string_view() : text.substr(end);
}

void OnHook(lua_State* L, lua_Debug*) {
  HeapState& heap = HeapOf(L);
  heap.budget -= kHookInstructions * heap.instruction_work;
  Run& run = RunOf(L);
  if (run.host != nullptr && ++run.hooks % kHooksBetweenPolls == 0 && heap.stop == Stop::kNone) {
    heap.stop = run.host->Poll();
  }
  if (heap.stop != Stop::kNone || heap.budget < 0) RaiseStop(L);
}

// Pops the top value into a field of the table at index 1, without running any metamethod.
void SetErrorField(lua_State* L, const char* name) {
  lua_pushstring(L, name);
  lua_insert(L, -2);
  lua_rawset(L, 1);
}

// The error handler, which adds the source location to an error. A string error is converted to a
// table {err, source, line}.
int OnError(lua_State* L) {
  lua_Debug place;
  bool known = lua_getstack(L, 1, &place) != 0 && lua_getinfo(L, "Sl", &place) != 0;
  if (known && place.what[0] == 'C') {
    known = lua_getstack(L, 2, &place) != 0 && lua_getinfo(L, "Sl", &place) != 0;
  }
  if (!lua_istable(L, 1)) {
    PushSlot(L, kGlobals);
    lua_getfield(L, -1, "tostring");
    lua_pushvalue(L, 1);
    lua_call(L, 1, 1);
    lua_pushliteral(L, "ERR ");
    lua_insert(L, -2);
    lua_concat(L, 2);
    lua_createtable(L, 0, 3);
    lua_insert(L, -2);
    lua_setfield(L, -2, "err");
    lua_replace(L, 1);
    lua_settop(L, 1);
  }
  if (known) {
    lua_pushstring(L, place.source);
    SetErrorField(L, "source");
    lua_pushinteger(L, place.currentline);
    SetErrorField(L, "line");
  }
  return 1;
}

std::string FieldText(lua_State* L, const char* name) {
  lua_pushstring(L, name);
  lua_rawget(L, -2);
  std::string text(lua_isstring(L, -1) ? AsCString(L, StringAt(L, -1)) : "");
  lua_pop(L, 1);
  return text;
}

// The text of the error on the top of the stack.
std::string ErrorText(lua_State* L, std::string_view script) {
  if (!lua_istable(L, -1)) {
    return "ERR " + (lua_isstring(L, -1) ? std::string(StringAt(L, -1)) : "unknown error") +
           " script: " + std::string(script);
  }
  std::string text = FieldText(L, "err");
  if (text.empty()) text = "ERR unknown error";
  if (script.empty()) return text;
  text += " script: " + std::string(script);
  if (const std::string source = FieldText(L, "source"); !source.empty()) {
    text += ", on " + source + ":" + FieldText(L, "line") + ".";
  }
  return text;
}

std::string StopText(Stop stop, bool function, std::string_view changed_variable) {
  if (stop == Stop::kChangedLibrary) {
    return "ERR The function has changed '" + std::string(changed_variable) +
           "', a local variable of its library, and the next call would not see that. Keep the "
           "state in a key, and declare a variable that the call computes inside the function.";
  }
  if (stop == Stop::kNoRoom) return std::string(memory::kNoRoomError);
  if (stop == Stop::kBudget) return "ERR Script exceeded the limit of time or memory for one call";
  return function ? "ERR Script killed by user with FUNCTION KILL."
                  : "ERR Script killed by user with SCRIPT KILL.";
}

// Returns an upper bound for the heap that PushStrings takes.
size_t HeapBytesOf(Args strings) {
  size_t bytes = 0;
  for (const std::string_view text : strings) bytes += text.size() + text.size() / 4 + 96;
  return bytes;
}

void PushStrings(lua_State* L, Args strings) {
  lua_createtable(L, static_cast<int>(strings.size()), 0);
  for (size_t i = 0; i < strings.size(); ++i) {
    PushString(L, strings[i]);
    lua_rawseti(L, -2, static_cast<int>(i) + 1);
  }
}

void SetKeysAndArgs(lua_State* L, Args keys, Args args) {
  PushSlot(L, kGlobals);
  PushStrings(L, keys);
  lua_setfield(L, -2, "KEYS");
  PushStrings(L, args);
  lua_setfield(L, -2, "ARGV");
  lua_pop(L, 1);
}

// Runs `task` in Lua's protected mode. Returns false if it raised an error.
template <typename Task>
bool RunProtected(lua_State* L, Task task) {
  const RunningState running(L);
  const auto run = [](lua_State* inner) {
    Task& wanted = *static_cast<Task*>(lua_touserdata(inner, 1));
    lua_settop(inner, 0);
    wanted(inner);
    return 0;
  };
  try {
    return lua_cpcall(L, run, &task) == 0;
  } catch (const StopException&) {
    return false;  // The budget ran out while Lua formatted a caught error.
  }
}

// Selects the table of globals that a library sees: a restricted set while the library is loading,
// and the full set afterwards.
void ChooseGlobals(lua_State* L, Slot globals) {
  PushSlot(L, kGlobalsMeta);
  PushSlot(L, globals);
  lua_setfield(L, -2, "__index");
  lua_pop(L, 1);
}

}  // namespace

void RaiseStop(lua_State* L) {
  HeapState& heap = HeapOf(L);
  if (heap.stop == Stop::kNone) heap.stop = Stop::kBudget;
  // Throw a C++ exception rather than a Lua error. A Lua error would first run the script's xpcall
  // handler, with hooks disabled.
  throw StopException();
}

void StopIfLibraryChanged(lua_State* L) {
  Run& run = RunOf(L);
  const std::optional<std::string_view> variable = run.library->FindChange(L, run.image);
  if (!variable) return;
  run.changed_variable = *variable;
  HeapOf(L).stop = Stop::kChangedLibrary;
  RaiseStop(L);
}

void Charge(lua_State* L, int64_t work) {
  HeapState& heap = HeapOf(L);
  heap.budget -= work;
  if (heap.budget < 0) [[unlikely]]
    RaiseStop(L);
}

int64_t CompileWork(std::string_view text) {
  // Compile time is quadratic in the number of these keywords, because for each one Lua may walk
  // the jump list of all earlier ones.
  constexpr std::string_view kJumps[] = {"and", "or", "elseif", "break"};
  const auto is_letter = [](char c) { return (c | 0x20) >= 'a' && (c | 0x20) <= 'z'; };
  int64_t jumps = 0;
  for (auto at = text.begin(); at != text.end();) {
    const auto word = std::find_if(at, text.end(), is_letter);
    at = std::find_if_not(word, text.end(), is_letter);
    jumps += std::ranges::count(kJumps, std::string_view(word, at));
  }
  return 4 * static_cast<int64_t>(text.size()) + jumps * jumps / 4;
}

void RaiseError(lua_State* L, std::string_view text) {
  lua_createtable(L, 0, 3);
  PushString(L, text);
  lua_setfield(L, -2, "err");
  lua_error(L);
  std::abort();  // not reached
}

Interpreter::Interpreter() {
  if (!heap_.valid()) return;
  HeapState& heap = heap_.state();
  heap.budget = kBudget;
  Run run;
  heap.run = &run;
  lua_State* const L = lua_newstate(HeapState::Allocate, &heap);
  if (L == nullptr) return;
  // By default, Lua exits the process on an error in a suspended coroutine, such as a failure to
  // grow its stack. Stop only the script instead.
  lua_atpanic(L, [](lua_State* failed) -> int { RaiseStop(failed); });
  if (!RunProtected(L, [](lua_State* inner) { MakeSandbox(inner); })) return;
  lua_sethook(L, OnHook, LUA_MASKCOUNT, kHookInstructions);
  CollectOnce(L);
  heap.run = nullptr;
  fresh_ = heap_.TakeImage();
  L_ = L;
}

Interpreter::~Interpreter() = default;

std::string Interpreter::Compile(const Program& program, int64_t budget,
                                 std::vector<Function>* functions, int64_t* work) {
  *work = CompileWork(program.text);
  if (*work > kBudget) return "ERR The script is too large or too complex to compile";
  heap_.Restore(fresh_);
  HeapState& heap = heap_.state();
  heap.budget = budget;
  heap.Limit(program.heap_bytes_max, program.room);
  // Changing the hash seed is safe here: it affects only long strings, and the fresh image contains
  // none.
  heap.hash_seed = program.hash_seed;
  heap.feature_level = program.feature_level;
  Run run{.registers = program.library ? functions : nullptr};
  heap.run = &run;
  std::string error;
  const std::string_view text = WithoutHead(program.text);
  const bool finished = RunProtected(L_, [&](lua_State* L) {
    MakeNamed(L, text);
    // Stop the garbage collector while parsing, because it could free strings that the parser still
    // uses (see LoadText in base_lib.cc). A short text cannot trigger a collection, so it needs no
    // such precaution.
    const bool may_collect = text.size() > kParsedWithoutCollector;
    if (may_collect) lua_gc(L, LUA_GCSTOP, 0);
    const char* const name = program.library ? "@user_function" : "@user_script";
    const int loaded = PassStop(L, luaL_loadbuffer(L, text.data(), text.size(), name));
    if (may_collect) CollectOnce(L);
    if (loaded != 0) {
      error = (program.library ? "ERR Error compiling function: "
                               : "ERR Error compiling script (new function): ") +
              std::string(StringAt(L, -1));
      return;
    }
    if (program.library) {
      lua_newtable(L);
      SetSlot(L, kLibraryFunctions);
      MakeLoadGlobals(L);
      ChooseGlobals(L, kLoadGlobals);
      lua_pushcfunction(L, OnError);
      lua_insert(L, 1);
      if (PassStop(L, lua_pcall(L, 0, 0, 1)) != 0) {
        error = "ERR Error registering functions: " + ErrorText(L, {});
        return;
      }
      ChooseGlobals(L, kGlobals);
    } else {
      SetSlot(L, kLibraryFunctions);
      SetKeysAndArgs(L, {}, {});  // preallocates KEYS and ARGV
    }
  });
  *work += budget - heap.budget;
  if (heap.stop == Stop::kNoRoom) return std::string(memory::kNoRoomError);
  if (heap.stop != Stop::kNone) return "ERR FUNCTION LOAD timeout";
  heap.run = nullptr;
  heap.budget = 0;
  if (!finished) return "ERR not enough memory to compile the script";
  return error;
}

std::string Interpreter::Load(const Program& program, std::vector<Function>* functions,
                              int64_t* work) {
  if (L_ == nullptr) return "ERR no memory for an interpreter";
  // A library that is loaded again for a call must not fail, although it may have been accepted
  // with another hash seed or at older prices. The limit affects neither the image nor the work of
  // a load that succeeds.
  constexpr int64_t kReloadBudget = 16 * kLoadBudget;
  const bool has_room = program.library && functions == nullptr;
  std::vector<Function> registered;
  if (functions == nullptr) functions = &registered;
  int64_t uncounted = 0;
  if (work == nullptr) work = &uncounted;
  std::string error = Compile(program, has_room ? kReloadBudget : kLoadBudget, functions, work);
  if (error.empty() && program.library && functions->empty()) error = "ERR No functions registered";
  std::string image = error.empty() ? heap_.TakeImage() : std::string();
  LibraryState library = error.empty() && program.library ? LibraryState(L_) : LibraryState();
  heap_.Trim();
  if (!error.empty()) return error;
  images_.push_front({.key = KeyOf(program),
                      .bytes = std::move(image),
                      .load_work = *work,
                      .library = std::move(library)});
  by_key_[KeyOf(program)] = images_.begin();
  cached_bytes_ += images_.front().memory_bytes();
  DropImages(program, 1);
  return {};
}

void Interpreter::DropImages(const Program& program, size_t kept_min) {
  const size_t bytes_max = std::min(kImageBytesMax, program.heap_bytes_max / 8);
  while (images_.size() > kImagesMax || (cached_bytes_ > bytes_max && images_.size() > kept_min)) {
    cached_bytes_ -= images_.back().memory_bytes();
    by_key_.erase(images_.back().key);
    images_.pop_back();
  }
}

const Interpreter::Image* Interpreter::Find(const Program& program, std::string* error,
                                            int64_t* work) {
  if (!images_.empty() && images_.front().key == KeyOf(program)) return &images_.front();
  const auto found = by_key_.find(KeyOf(program));
  if (found == by_key_.end()) {
    *error = Load(program, nullptr, work);
    return error->empty() ? &images_.front() : nullptr;
  }
  images_.splice(images_.begin(), images_, found->second);
  return &images_.front();
}

CallResult Interpreter::Call(const Program& program, const ScriptCall& call, Host& host,
                             resp::ReplyWriter& reply) {
  std::string error;
  int64_t load_work = 0;
  const bool cheap = Follows(program.feature_level, keyspace::old::kCheapLua);
  const Image* const image = Find(program, &error, &load_work);
  if (image == nullptr) {
    reply.Error(error);
    return {.compiled = false, .setup_work = cheap ? 0 : load_work};
  }
  heap_.Restore(image->bytes);
  HeapState& heap = heap_.state();
  heap.budget = call.budget;
  heap.Limit(program.heap_bytes_max + HeapBytesOf(call.keys) + HeapBytesOf(call.args),
             program.room);
  const bool guards = call.guards_library && image->library.values() != 0;
  Run run{.host = &host,
          .random_state = Random(call.seed).Next(),
          .library = guards ? &image->library : nullptr,
          .image = image->bytes};
  heap.run = &run;
  const size_t begin = reply.buffer().size();
  const bool finished = RunProtected(L_, [&](lua_State* L) {
    lua_pushcfunction(L, OnError);
    PushSlot(L, kLibraryFunctions);
    int arguments = 0;
    if (program.library) {
      PushString(L, call.name);
      lua_rawget(L, -2);
      lua_replace(L, -2);
      PushStrings(L, call.keys);
      PushStrings(L, call.args);
      arguments = 2;
    } else {
      SetKeysAndArgs(L, call.keys, call.args);
    }
    if (PassStop(L, lua_pcall(L, arguments, 1, 1)) == 0) {
      if (guards) StopIfLibraryChanged(L);
      WriteValue(L, run.resp_version == 3, reply);
    } else {
      reply.Error(ErrorText(L, call.name));
    }
  });
  const CallResult result{
      .stop = heap.budget < 0 && heap.stop == Stop::kNone ? Stop::kBudget : heap.stop,
      .work = call.budget - heap.budget,
      .setup_work = cheap ? 0 : SetupWork(call, image->load_work, image->bytes.size()),
      .heap_bytes = heap_.peak_bytes()};
  heap.run = nullptr;
  heap_.Trim();
  if (result.stop != Stop::kNone) {
    reply.buffer().resize(begin);
    if (result.stop != Stop::kAbandoned) {
      reply.Error(StopText(result.stop, program.library, run.changed_variable) +
                  " script: " + std::string(call.name));
    }
  } else if (!finished) {
    reply.buffer().resize(begin);
    reply.Error("ERR not enough memory script: " + std::string(call.name));
  }
  if (program.room != nullptr) DropImages(program, 0);  // Each worker has a cache of its own.
  return result;
}

// --- leases ---

namespace {

// Never destroyed, because threads may still use it while the process exits.
struct Shared {
  Mutex mu;
  Interpreter interpreter;
};
Shared& SharedOne() {
  static Shared& shared = *new Shared;
  return shared;
}

thread_local std::unique_ptr<Interpreter> t_reader;

}  // namespace

Status ReserveApplyInterpreter() {
  if (SharedOne().interpreter.valid()) return {};
  return {StatusCode::kConfig,
          "cannot reserve 256 MB of address space for scripts; raise `ulimit -v`, or check "
          "vm.overcommit_memory"};
}

InterpreterLease::InterpreterLease(For purpose) KIWI_NO_THREAD_SAFETY_ANALYSIS : purpose_(purpose) {
  if (purpose == For::kApply) {
    // A node that cannot run a replicated script must stop, or it would diverge.
    KIWI_CHECK(SharedOne().interpreter.valid(), "ReserveApplyInterpreter has not succeeded");
    if (!SharedOne().mu.TryLock()) {
      const UntimedWait waiting;
      SharedOne().mu.Lock();
    }
    interpreter_ = &SharedOne().interpreter;
    return;
  }
  if (t_reader == nullptr) t_reader = std::make_unique<Interpreter>();
  interpreter_ = t_reader.get();
}

InterpreterLease::~InterpreterLease() KIWI_NO_THREAD_SAFETY_ANALYSIS {
  if (purpose_ == For::kApply) SharedOne().mu.Unlock();
}

size_t InterpreterBytes() { return Interpreter::kFreshBytes; }

}  // namespace kiwi::lua
