// EVAL, EVALSHA, FCALL and their read-only variants.
//
// Kiwi commits a write before it executes it, but cannot know in advance whether a script will
// write. So a call first runs as a read on the node that received it (request/script_runner.h),
// unless the script is already expected to write. If the script reaches a command that writes, that
// run is abandoned and the call goes into the log as kLoggedScript. Every node then runs it from
// the start. Abandoning is safe because the run has not changed any data yet.
//
// All nodes must get the same result. The sandbox is deterministic (lua/README.md), the time and
// the random seed come from the log entry, and the record carries every other input that could
// differ between nodes (ScriptAdmission).
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "commands/acl/users.h"
#include "commands/core/command.h"
#include "keyspace/scripts.h"

namespace kiwi::commands {

inline constexpr std::string_view kUnknownScript = "NOSCRIPT No matching script.";

// The maximum work of a call on a net loop, about a quarter of a millisecond.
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

// The node-local settings and state that a script's commands depend on, taken from the node that
// received the call. The log record carries them, so that every node runs the script under the same
// conditions.
struct ScriptAdmission {
  // Commands that may add memory fail, unless the script has already written.
  bool out_of_memory = false;
  bool cluster_mode = false;     // The rules of cluster_mode.h apply.
  bool allow_all = false;        // Allows kNoScript commands (DEBUG SET-DISABLE-DENY-SCRIPTS).
  std::string_view write_error;  // Writes fail with this error, unless it is empty.
  std::string_view receivers;    // From ReceiverCounts::Encode.
  uint64_t barrier = 0;          // From PubsubView::Barrier, if the script may publish.
  std::string_view renames;      // From Renames::Encode.
};

// The inputs and the outcome of an attempt to run a script as a read, without the log.
struct ScriptRun {
  enum class End : uint8_t {
    kAnswered,
    kWrites,     // The call must go into the log.
    kOtherKeys,  // The call uses keys whose stripes are not held.
    kSlow,       // The call needs more than `budget`.
  };

  const ScriptTarget& target;
  keyspace::StripeSet held;
  // Limits the work of this run, even if apply-work-limit allows more.
  int64_t budget = 0;
  ScriptAdmission admission;
  End end = End::kAnswered;
};

// Returns the stripes of the keys that the call declares.
keyspace::StripeSet NamedStripes(Args args);

// Returns the keys and arguments that the script sees.
inline Args ScriptInputs(Args args) { return args.subspan(3); }

// Returns true if the text of the script, or one of its inputs, names PUBLISH or SPUBLISH.
bool MayPublish(Args args, const ScriptTarget& target);

// Returns the `logged-name` argument of kLoggedScript. It encodes which program to run,
// `admission`, and the user's name unless the user is unrestricted.
std::string LoggedScriptName(Args args, const ScriptTarget& target, const acl::AclUser& user,
                             const ScriptAdmission& admission);

// Returns `logged_name`, a result of LoggedScriptName, with its user replaced by `user`.
std::string WithLoggedUser(std::string_view logged_name, const acl::AclUser& user);

// Returns true if a result of LoggedScriptName names a script or function that is not stored, so
// that the call will not run. Only the applier may call this.
bool NamesMissingScript(std::string_view logged_name, keyspace::ScriptStore& scripts);

// Returns the text, SHA-1 or function name in a result of LoggedScriptName, or "" if that result is
// malformed.
std::string_view LoggedProgram(std::string_view logged_name);
// Returns the script's SHA-1 or the function's name for a result of LoggedScriptName. Hashes the
// text of an EVAL.
std::string LoggedProgramName(std::string_view logged_name);

// Returns the kLoggedScript command for a call with `args`. The views point into `args` and
// `logged_name`.
std::vector<std::string_view> LoggedScriptArgs(Args args, std::string_view logged_name);

}  // namespace kiwi::commands
