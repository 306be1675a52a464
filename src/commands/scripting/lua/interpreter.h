// Runs scripts and functions in a Lua 5.1 sandbox. Each call starts from identical memory: an image
// of the fresh interpreter with the compiled program (heap.h). So no Lua state survives a call, and
// all nodes get the same results. Restoring the image copies about ten kilobytes, which is far
// cheaper than creating a new interpreter.
#pragma once

#include <cstdint>
#include <list>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <tuple>
#include <vector>

#include "base/mutex.h"
#include "base/status.h"
#include "commands/scripting/lua/function.h"
#include "commands/scripting/lua/heap.h"
#include "commands/scripting/lua/host.h"
#include "commands/scripting/lua/library_state.h"
#include "keyspace/feature_level.h"
#include "net/resp/reply_writer.h"

struct lua_State;

namespace kiwi::lua {

// A script or a function library. The string views must stay valid while the program is loaded or
// called.
struct Program {
  uint64_t id = 0;        // identifies `text`; unique within the process
  std::string_view text;  // includes the #!lua header line, if there is one
  bool library = false;   // true for a function library, false for a script
  // The seed for hashing long strings, which determines their order in tables. Must be the same on
  // all nodes.
  uint64_t hash_seed = 0;
  // Decides the prices and some results (keyspace/old_rules.h).
  uint64_t feature_level = keyspace::kNewestFeatureLevel;
  // The limit of the heap, to which a call adds room for its arguments. Must be the same on all
  // nodes.
  size_t heap_bytes_max = Heap::kBytes;
  // If set, grows with the heap, and a refusal ends the call with OOM. Must be null for logged
  // calls.
  memory::Reservation* room = nullptr;
};

struct ScriptCall {
  std::string_view name;  // function name or script SHA-1, for error messages
  Args keys;
  Args args;
  uint64_t seed = 0;   // for math.random
  int64_t budget = 0;  // in instructions of the virtual machine
  // Whether the transaction's previous call ran this program. Must be the same on all nodes.
  bool repeats_program = false;
  // Whether a change of the library's state ends the call. Otherwise the change is discarded.
  bool guards_library = true;
};

struct CallResult {
  bool compiled = true;
  Stop stop = Stop::kNone;  // There is no reply if this is kAbandoned.
  int64_t work = 0;         // the part of the budget that was used
  // The price of compiling the program and restoring its image. It is not part of `work`, and does
  // not depend on whether the image was cached.
  int64_t setup_work = 0;
  size_t heap_bytes = 0;  // peak use of the heap, at most Heap::kBytes
};

// A Lua state with a cache of compiled programs. Not thread-safe; see InterpreterLease.
class Interpreter {
 public:
  // Approximate memory of a fresh interpreter.
  static constexpr size_t kFreshBytes = 16 << 10;
  // Work limits, in VM instructions, which must be the same on all nodes. kBudget (about five
  // seconds) bounds the estimated work of compiling (CompileWork). kLoadBudget bounds the metered
  // work of Load, such as running a library's body.
  static constexpr int64_t kBudget = 1'000'000'000;
  static constexpr int64_t kLoadBudget = 100'000'000;

  Interpreter();
  ~Interpreter();
  bool valid() const { return L_ != nullptr; }  // false if out of memory
  Interpreter(const Interpreter&) = delete;
  Interpreter& operator=(const Interpreter&) = delete;

  // Compiles a program. If it is a library, also runs its body to register the functions. Returns
  // an error message, or an empty string on success. If `work` is not null, sets *work to the work
  // done, which is the same on all nodes. `functions` may be null for a library only if it has been
  // accepted before.
  std::string Load(const Program& program, std::vector<Function>* functions = nullptr,
                   int64_t* work = nullptr);

  // Calls a program and writes its reply.
  CallResult Call(const Program& program, const ScriptCall& call, Host& host,
                  resp::ReplyWriter& reply);

  // Returns the memory used by the cached heap images of compiled programs.
  size_t memory_bytes() const { return cached_bytes_; }

 private:
  using ImageKey = std::tuple<uint64_t, uint64_t, uint64_t, size_t>;
  static ImageKey KeyOf(const Program& program) {
    return {program.id, program.hash_seed, program.feature_level, program.heap_bytes_max};
  }
  struct Image {
    ImageKey key;
    std::string bytes;
    int64_t load_work = 0;
    LibraryState library;

    size_t memory_bytes() const { return bytes.size() + library.memory_bytes(); }
  };
  static constexpr size_t kImagesMax = 256;
  static constexpr size_t kImageBytesMax = 8 << 20;

  // Returns the program's image, and loads the program if necessary. If that fails, returns null,
  // and sets *error and *work as Load does.
  const Image* Find(const Program& program, std::string* error, int64_t* work);
  // Drops the least recently used images that exceed the limits, but keeps `kept_min` of them.
  void DropImages(const Program& program, size_t kept_min);
  std::string Compile(const Program& program, int64_t budget, std::vector<Function>* functions,
                      int64_t* work);

  Heap heap_;
  lua_State* L_ = nullptr;
  std::string fresh_;        // the image without a program
  std::list<Image> images_;  // most recently used first
  std::map<ImageKey, std::list<Image>::iterator> by_key_;
  size_t cached_bytes_ = 0;
};

// --- leases ---

// Creates the shared interpreter that runs scripts applied from the log. Call this before applying
// any entry. Fails if there is not enough address space.
Status ReserveApplyInterpreter();

class InterpreterLease {
 public:
  enum class For : uint8_t { kRead, kApply };
  explicit InterpreterLease(For purpose);
  ~InterpreterLease();
  InterpreterLease(const InterpreterLease&) = delete;
  InterpreterLease& operator=(const InterpreterLease&) = delete;

  Interpreter& operator*() const { return *interpreter_; }
  Interpreter* operator->() const { return interpreter_; }

 private:
  const For purpose_;
  Interpreter* interpreter_ = nullptr;
};

// Returns the approximate memory of one interpreter (used_memory_lua).
size_t InterpreterBytes();

}  // namespace kiwi::lua
