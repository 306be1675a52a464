// EVAL, EVALSHA, FCALL and their read-only variants.
//
// Kiwi commits a write before it executes it, but cannot know in advance whether a script will
// write. So a call first runs as a read on the node that received it
// (request/stages/script_runner.h), unless the script is already expected to write. If the script
// reaches a command that writes, that run is abandoned and the call goes into the log as
// kLoggedScript. Every node then runs it from the start. Abandoning is safe because the run has not
// changed any data yet.
//
// All nodes must get the same result. The sandbox is deterministic (lua/README.md), the time and
// the random seed come from the log entry, and the record carries every other input that could
// differ between nodes (ScriptAdmission).
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "commands/acl/users.h"
#include "commands/core/command.h"
#include "commands/core/memory_limit.h"
#include "commands/scripting/headroom.h"
#include "keyspace/scripts.h"

namespace kiwi::commands {

inline constexpr std::string_view kUnknownScript = "NOSCRIPT No matching script. Please use EVAL.";

// The maximum work that a script may do on a net loop: about a quarter of a millisecond.
inline constexpr int64_t kQuickScriptWork = 50'000;

// The internal write for a script call: `_script logged-name numkeys key... arg...` (see
// LoggedScriptName).
inline constexpr std::string_view kLoggedScript = "_script";

// The script or function that a call runs.
struct ScriptTarget {
  std::shared_ptr<const keyspace::StoredProgram> program;  // Null if `error` is set.
  keyspace::ScriptRef script;                              // Null for a function.
  // The function's name or the script's SHA-1. Valid as long as `program` is.
  std::string_view name;
  uint32_t flags = 0;  // lua::ScriptFlag bits.
  bool replicated = false;
  std::string error;
};
ScriptTarget FindScript(Args args, keyspace::ScriptStore& scripts);

// The node-local settings and state that affect a script's commands, taken from the node that
// received the call. They are stored in the log record, so that every node runs the script under
// the same conditions.
struct ScriptAdmission {
  // If true, commands that may use more memory (kDenyOom) fail, unless the script has already
  // written.
  bool out_of_memory = false;
  MemoryLimit limit = MemoryLimit::kMaxmemory;  // The limit that their error names.
  bool cluster_mode = false;                    // The rules of cluster_mode.h apply.
  bool allow_all = false;        // Allows kNoScript commands (DEBUG SET-DISABLE-DENY-SCRIPTS).
  std::string_view write_error;  // Writes fail with this error, unless it is empty.
  std::string_view receivers;    // From ReceiverCounts::Encode.
  std::string_view renames;      // From Renames::Encode.
  // A mask of the databases that are at their own limit. Commands that add data to one of them fail
  // as with `out_of_memory`.
  uint64_t full_databases = 0;
  // Set for a logged call if apply-growth-limit is.
  std::optional<Headroom> headroom;
};

// The inputs and the outcome of an attempt to run a script as a read, without the log.
struct ScriptRun {
  enum class End : uint8_t {
    kAnswered,
    kWrites,     // The call must go into the log.
    kOtherKeys,  // The call uses keys whose stripes are not locked.
    kSlow,       // The call needs more than `budget`.
    kConflict,   // The call has yielded, and must be repeated (keyspace/yielding_read.h).
  };

  const ScriptTarget& target;
  keyspace::StripeSet held;
  // Limits the work of this run, even if apply-work-limit allows more.
  int64_t budget = 0;
  ScriptAdmission admission;
  End end = End::kAnswered;
  bool deterministic = true;  // It has called no command that a logged script must not call.
};

// Returns the limit of the Lua heap for a call, in bytes. It follows apply-growth-limit.
size_t ScriptHeapBytesMax(const Context& ctx);

// Returns the stripes of the keys that the call declares.
keyspace::StripeSet NamedStripes(Args args);

// Returns the keys and arguments that the script sees.
inline Args ScriptInputs(Args args) { return args.subspan(3); }

// Returns true if PUBLISH or SPUBLISH appears in the script's text, keys or arguments.
bool MayPublish(Args args, const ScriptTarget& target);

// Returns the `logged-name` argument of kLoggedScript. It encodes the program to run, `admission`,
// and the ACL user's name. The name is omitted for an unrestricted user.
std::string LoggedScriptName(Args args, const ScriptTarget& target, const acl::AclUser& user,
                             const ScriptAdmission& admission);

// Returns `logged_name`, a result of LoggedScriptName, with its user replaced by `user`.
std::string WithLoggedUser(std::string_view logged_name, const acl::AclUser& user);

// Returns true if the call with `logged_name` (from LoggedScriptName) will not start, because its
// program is not stored, or because it gets BUSY. Only the applier may call this.
bool WillNotStart(const Context& ctx, std::string_view logged_name);

// Returns the Headroom of the valid logged write `args`, if it is a script that has one.
std::optional<Headroom> LoggedHeadroom(Args args);

// Extracts the script text, SHA-1 or function name from `logged_name` (see LoggedScriptName).
// Returns "" if `logged_name` is malformed.
std::string_view LoggedProgram(std::string_view logged_name);
// Returns the SHA-1 of the script, or the name of the function, that `logged_name` refers to (see
// LoggedScriptName). For EVAL, the SHA-1 is computed from the text.
std::string LoggedProgramName(std::string_view logged_name);
bool NamesFunction(std::string_view logged_name);

// Returns the kLoggedScript command for a call with `args`. The views point into `args` and
// `logged_name`.
std::vector<std::string_view> LoggedScriptArgs(Args args, std::string_view logged_name);

}  // namespace kiwi::commands
