// Stores scripts (keyed by SHA-1) and function libraries. Both are replicated state, like the keys.
// This file only stores their source code; commands/scripting executes it.
//
// Each node also keeps an unreplicated cache of scripts that it has run and that have never written
// anything. Other nodes ask for such a script when they need it (request/stages/peer_requests.h).
#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <deque>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <tuple>
#include <unordered_map>
#include <utility>
#include <vector>

#include "base/hash.h"
#include "base/mutex.h"
#include "base/status.h"

namespace kiwi::keyspace {

// Hints from this node's earlier calls of a script or function library, used to choose how to run
// the next call. Thread-safe.
struct ProgramHabits {
  std::atomic<bool> writes{false};
  std::atomic<bool> other_keys{false};    // accesses keys that the caller did not declare
  std::atomic<bool> deterministic{true};  // has called only commands that a logged script may call
  std::atomic<bool> slow{true};           // too slow for a net loop, or has not run yet
  // A decaying maximum of what applied calls took from their growth budget beyond their arguments.
  // UINT64_MAX until the first call.
  std::atomic<uint64_t> extra_bytes{UINT64_MAX};
};

struct StoredProgram {
  // Creates new habits if `shared` is null.
  explicit StoredProgram(std::string_view t, std::shared_ptr<ProgramHabits> shared = nullptr);
  const uint64_t id;  // unique for this text within the process
  const std::string text;
  const bool mentions_publish;  // The text contains "publish", in any case.
  // The text seems to name each command that it calls with a string literal.
  const bool spells_out_commands;
  const std::shared_ptr<ProgramHabits> habits;  // Never null.
};

struct StoredScript : StoredProgram {
  StoredScript(std::string_view t, std::string_view s, uint32_t f,
               std::shared_ptr<ProgramHabits> shared = nullptr)
      : StoredProgram(t, std::move(shared)), sha(s), flags(f) {}
  const std::string sha;  // 40 hex digits, lower case
  const uint32_t flags;   // lua::ScriptFlag
};

struct StoredFunction {
  std::string name;
  std::optional<std::string> description;
  uint32_t flags = 0;
  static auto Fields(auto& f) { return std::tie(f.name, f.flags, f.description); }
};

struct StoredLibrary : StoredProgram {
  StoredLibrary(std::string_view t, std::string_view n) : StoredProgram(t), name(n) {}
  const std::string name;
  std::vector<StoredFunction> functions;  // Filled in before other threads can see the library.
};

using ScriptRef = std::shared_ptr<const StoredScript>;
using LibraryRef = std::shared_ptr<const StoredLibrary>;

class ScriptStore {
 public:
  ScriptStore() = default;
  ScriptStore(const ScriptStore&) = delete;
  ScriptStore& operator=(const ScriptStore&) = delete;

  // --- any thread ---
  struct Found {
    ScriptRef script;         // null if not found
    bool replicated = false;  // all nodes have it
  };
  Found Find(std::string_view sha) const;
  Found FindText(std::string_view text) const;
  // Adds a script to this node's unreplicated cache, unless it is already stored. For a copy from
  // another node, `as_of` is that node's applied index; the copy is ignored if a flush came later.
  void Remember(const ScriptRef& script, uint64_t as_of = UINT64_MAX);
  // Returns the log index of the last flush that this process has applied, or 0.
  uint64_t flushed_index() const { return flushed_index_; }
  size_t script_count() const;
  // Returns the habits that the scripts of one shape share, such as those that differ only in the
  // values that a client has put into their text.
  std::shared_ptr<ProgramHabits> HabitsOfShape(uint64_t shape);

  struct FoundFunction {
    LibraryRef library;  // null if not found
    const StoredFunction* function = nullptr;
  };
  FoundFunction FindFunction(std::string_view name) const;  // case-insensitive
  LibraryRef FindLibrary(std::string_view name) const;      // null if not found
  std::vector<LibraryRef> Libraries() const;                // sorted by name
  // Returns the memory of all stored scripts and libraries.
  uint64_t memory_bytes() const { return bytes_.load(std::memory_order_relaxed); }

  // --- applier only, so all nodes see the same calls ---

  // Stores a script. If this node already had it, returns the existing object.
  ScriptRef Add(const ScriptRef& script);
  // Like Add, but stores a script only the second time it is seen, and only if fewer than
  // kSeenOnceMax other new scripts were seen in between. Some clients embed their values in the
  // script's text, so their scripts never repeat and would only waste memory.
  ScriptRef AddRepeated(const ScriptRef& script);
  void Flush(uint64_t log_index);
  // Stores a library, replacing any library of the same name. No other library may have a function
  // with the same name as one of its functions.
  void PutLibrary(LibraryRef library);
  // Returns false if there is no such library.
  bool RemoveLibrary(std::string_view name);
  void SetLibraries(std::vector<LibraryRef> libraries);

  // --- checkpoints ---
  struct State {
    std::vector<ScriptRef> scripts;
    std::vector<LibraryRef> libraries;
    std::vector<std::string> seen_once;  // SHA-1s that AddRepeated has seen once, oldest first
    bool empty() const { return scripts.empty() && libraries.empty() && seen_once.empty(); }
  };
  State Capture() const;
  void TakeState(State state);
  static std::string Encode(const State& state);
  static Status Decode(std::string_view in, State* state);

 private:
  static constexpr size_t kRememberedMax = 10'000;
  static constexpr size_t kRememberedBytesMax = 64 << 20;
  static constexpr size_t kSeenOnceMax = 256;
  static constexpr size_t kShapesMax = 1024;

  struct Entry {
    ScriptRef script;
    bool replicated = false;  // false if cached only on this node
  };

  Entry& Insert(const ScriptRef& script) KIWI_REQUIRES(mu_);
  void Erase(const Entry& entry) KIWI_REQUIRES(mu_);
  ScriptRef AddLocked(const ScriptRef& script) KIWI_REQUIRES(mu_);
  void ClearScripts() KIWI_REQUIRES(mu_);
  void ForgetRemembered() KIWI_REQUIRES(mu_);
  void ReplaceLibraries(std::vector<LibraryRef> libraries) KIWI_REQUIRES(mu_);
  void InsertLibrary(LibraryRef library) KIWI_REQUIRES(mu_);
  bool EraseLibrary(std::string_view name) KIWI_REQUIRES(mu_);

  mutable SharedMutex mu_;
  std::unordered_map<std::string, Entry, StringHash, std::equal_to<>> scripts_ KIWI_GUARDED_BY(mu_);
  // The scripts, by the hash of their text.
  std::unordered_map<uint64_t, const Entry*> by_text_ KIWI_GUARDED_BY(mu_);
  std::deque<std::string> seen_once_ KIWI_GUARDED_BY(mu_);
  std::unordered_map<uint64_t, std::shared_ptr<ProgramHabits>> shapes_ KIWI_GUARDED_BY(mu_);
  std::atomic<uint64_t> bytes_{0};
  std::atomic<uint64_t> flushed_index_{0};  // Written under mu_.
  size_t remembered_ KIWI_GUARDED_BY(mu_) = 0;
  size_t remembered_bytes_ KIWI_GUARDED_BY(mu_) = 0;
  std::map<std::string, LibraryRef, std::less<>> libraries_ KIWI_GUARDED_BY(mu_);
  // The functions of all libraries, by their lower-case name.
  std::unordered_map<std::string, FoundFunction, StringHash, std::equal_to<>> functions_
      KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::keyspace
