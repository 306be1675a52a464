// Describes a subcommand and its flags as plain data. Each subcommand is declared beside its code,
// and main.cc lists them all. Only command_line.cc includes the parser, whose header takes long to
// compile.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <variant>
#include <vector>

#include "base/function_ref.h"
#include "base/status.h"
#include "ctl/cluster_client.h"
#include "storage/crypt/keyring.h"

namespace kiwi::ctl {

using Words = std::vector<std::string>;

// A flag such as --wait or --from FILE, or a positional argument. Switch, Option and Argument
// create one, and its methods return a copy with a further rule.
struct Flag {
  // The variable that the parser fills. It must outlive the parser, and holds the default.
  using Variable =
      std::variant<bool*, int*, int64_t*, uint32_t*, uint64_t*, std::optional<uint32_t>*,
                   std::string*, Words*, std::vector<int>*, std::vector<uint32_t>*>;

  Flag Required() const { return With(&Flag::required, true); }
  // Needs and Excludes take the names of flags that are declared before this one.
  Flag Needs(Words names) const { return With(&Flag::needs, std::move(names)); }
  Flag Excludes(Words names) const { return With(&Flag::excludes, std::move(names)); }
  // Limits each value. Both bounds are inclusive.
  Flag Range(int64_t min, int64_t max) const { return With(&Flag::range, std::pair(min, max)); }
  Flag OneOf(Words values) const { return With(&Flag::choices, std::move(values)); }
  // Limits the number of values of a list.
  Flag Count(int min, int max) const { return With(&Flag::count, std::pair(min, max)); }
  // Makes a list take one word each time that the flag is given, instead of all following words.
  Flag Repeatable() const { return With(&Flag::repeatable, true); }
  Flag CommaSeparated() const { return With(&Flag::comma_separated, true); }
  // Allows a single value to be given more than once.
  Flag LastWins() const { return With(&Flag::last_wins, true); }
  // Converts a value such as 15m or 7d to seconds.
  Flag Duration() const { return With(&Flag::duration, true); }
  Flag ShowDefault() const { return With(&Flag::show_default, true); }
  // Passes the words to a list of arguments unchanged, even "[a]" and "-::1". The list must be the
  // subcommand's only argument, and no other rule applies to it.
  Flag Verbatim() const { return With(&Flag::verbatim, true); }

  bool positional() const { return !name.starts_with('-'); }
  // Returns "--yes" for the name "-y,--yes". The flag must not be positional.
  std::string long_name() const { return name.substr(name.find("--")); }

  std::string name;
  Variable variable;
  std::string syntax;  // Stands for the value in --help. If empty, the value's type does.
  std::string help;
  std::string environment_name = {};  // Read if the flag is absent.
  bool required = false;
  Words needs = {};
  Words excludes = {};
  std::optional<std::pair<int64_t, int64_t>> range = {};
  Words choices = {};
  std::optional<std::pair<int, int>> count = {};
  bool repeatable = false;
  bool comma_separated = false;
  bool last_wins = false;
  bool duration = false;
  bool show_default = false;
  bool verbatim = false;

 private:
  template <typename Field, typename T>
  Flag With(Field Flag::* field, T value) const {
    Flag copy = *this;
    copy.*field = std::move(value);
    return copy;
  }
};

Flag Switch(std::string name, bool* variable, std::string help);
Flag Option(std::string name, Flag::Variable variable, std::string syntax, std::string help);
Flag Argument(std::string name, Flag::Variable variable, std::string help, std::string syntax = "");

// The settings that every subcommand receives. Most of them come from the global flags.
struct Globals {
  ClusterClientOptions cluster;
  TlsFlags tls;
  std::string password_file;  // Empty unless the password has come from a file.
  bool yes = false;
  // The limit of --wait. A replay grows with the data, so there is none without --timeout.
  std::optional<int64_t> wait_limit_ms;
  std::string tier_memory;
  std::string tier_dir;
  Words server_args;
};

// Says which words of the command line are meant for kiwi-server.
enum class ServerArgs : uint8_t { kNone, kAfterArguments, kAfterDashes };

// A subcommand has either `run` or further `subcommands`. `run` owns the variables of the flags,
// usually through a shared_ptr that it has captured.
struct Subcommand {
  std::string name;
  std::string description;
  std::vector<Flag> flags = {};
  std::string footer = {};                     // The end of --help.
  ServerArgs server_args = ServerArgs::kNone;  // Only for top-level subcommands.
  // Optional. Called before `run` with --cacert and the like. Returns true if the subcommand uses
  // them for connections of its own, so that they make sense without --tls.
  std::function<Result<bool>(const TlsFlags&)> prepare_tls = {};
  std::function<int(const Globals&)> run = {};  // Returns the exit code.
  std::vector<Subcommand> subcommands = {};
  std::string heading = {};  // The heading above this subcommand in its parent's --help.

  void Add(const std::vector<Flag>& more) { flags.insert(flags.end(), more.begin(), more.end()); }
};

// --- parts that several subcommands share ---

// Returns the same TLS flags as redis-cli has, with `prefix` in front of each name.
std::vector<Flag> FlagsForTls(const std::string& prefix, TlsFlags* tls);

Flag KeyFileFlag(storage::KeySource* source,
                 std::string help = "The master keys of encrypted data (default: $KIWI_KEY_FILE)");
Flag KeyCommandFlag(storage::KeySource* source);

using MasterKeys = std::shared_ptr<const storage::Keyring>;
// Loads the master keys from `source`, or else from $KIWI_KEY_FILE, and runs `action` with them.
// Returns the exit code.
int WithKeys(storage::KeySource source, FunctionRef<int(const MasterKeys&)> action);

// Runs a command that uses the server's code, and hides that code's informational log lines.
// Returns the exit code.
int RunOffline(FunctionRef<Status()> command);

// Commands that load data often run beside a node. If the memory runs out, the kernel should kill
// them, although the node is larger.
void VolunteerForOomKiller();

// Returns the path of the kiwi-server in the same directory as kiwi-ctl.
std::string SiblingServer();

}  // namespace kiwi::ctl
