// Calls of scripts and functions (EVAL, EVALSHA, FCALL and their like).
//
// A call runs as a read first. When it comes to a command that writes, that run is given up, and the call
// goes to the log; then every node runs it, alike. In the log it has a form of its own, kLoggedScript.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "acl/users.h"
#include "commands/core/command.h"
#include "keyspace/scripts.h"

namespace kiwi::commands {

inline constexpr std::string_view kUnknownScript = "NOSCRIPT No matching script.";

// A call that does no more than this is quick enough for a net loop; about a quarter of a millisecond.
inline constexpr int64_t kQuickScriptWork = 50'000;

// _script <kind, admission, and name or text> numkeys key … arg …
inline constexpr std::string_view kLoggedScript = "_script";

// What a call runs.
struct ScriptTarget {
  std::shared_ptr<const keyspace::StoredProgram> program;  // null: see error
  keyspace::ScriptRef script;                              // null for functions
  std::string_view name;  // of the function, or the script's SHA-1; lives as long as the program
  uint32_t flags = 0;     // script::ScriptFlag
  bool replicated = false;
  std::string error;
};
ScriptTarget FindScript(Args args, keyspace::ScriptStore& scripts);

// Holds the decisions of admission that the commands of a script must obey. They depend on one node and one
// moment, so the log carries them to the other nodes.
struct ScriptAdmission {
  bool out_of_memory = false;    // Commands that may add memory fail until the script has written.
  bool cluster_mode = false;     // The rules of cluster_mode.h apply.
  bool allow_all = false;        // DEBUG SET-DISABLE-DENY-SCRIPTS has lifted the flag noscript.
  std::string_view write_error;  // Writes fail with this error, unless it is empty.
  std::string_view receivers;    // This is the result of ReceiverCounts::Encode.
  uint64_t barrier = 0;  // This is the result of PubsubView::Barrier, if the script may publish.
  std::string_view renames;  // This is the result of Renames::Encode.
};

// How the batch runner wants a call to run as a read, and what came of it.
struct ScriptRun {
  enum class End : uint8_t {
    kAnswered,
    kWrites,     // it must go to the log
    kOtherKeys,  // it uses keys whose stripes are not held
    kSlow,       // it needs more than the budget
  };

  const ScriptTarget& target;
  keyspace::StripeSet held;
  int64_t budget = 0;  // The run does at most this much work, even if apply-work-limit allows more.
  ScriptAdmission admission;
  End end = End::kAnswered;
};

// The stripes of the keys that the call names.
keyspace::StripeSet NamedStripes(Args args);

// Returns the keys and arguments that the script sees.
inline Args ScriptInputs(Args args) { return args.subspan(3); }

// Returns true if the text of the script, or one of its inputs, names PUBLISH or SPUBLISH.
bool MayPublish(Args args, const ScriptTarget& target);

// The second argument of the form in the log; the first is kLoggedScript, and the others stay.
// It names the user, if that one may not do everything.
std::string LoggedScriptName(Args args, const ScriptTarget& target, const acl::AclUser& user,
                             const ScriptAdmission& admission);

// Returns the result of LoggedScriptName for the same call by `user`.
std::string WithLoggedUser(std::string_view logged_name, const acl::AclUser& user);

// Returns true if a result of LoggedScriptName names a script or function that is not stored, so that
// the call will not run. Only apply may call this.
bool NamesMissingScript(std::string_view logged_name, keyspace::ScriptStore& scripts);

// Returns the text, the SHA-1 or the function's name in a result of LoggedScriptName. It is empty if that is malformed.
std::string_view LoggedProgram(std::string_view logged_name);
// Returns the SHA-1 or the function's name, however the call has named its program.
std::string LoggedProgramName(std::string_view logged_name);

// Returns all arguments of the form in the log. They point into `args` and `logged_name`.
std::vector<std::string_view> LoggedScriptArgs(Args args, std::string_view logged_name);

}  // namespace kiwi::commands
