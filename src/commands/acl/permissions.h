// The compiled permissions of an ACL user: a bitmap of command ids, key and channel patterns, and
// databases. They are immutable, so any thread may use them.
//
// Check is called for every command that runs on behalf of a user: before the command runs or is
// queued, again at EXEC, and for each command that a script calls.
#pragma once

#include <bitset>
#include <cstddef>
#include <cstdint>
#include <deque>
#include <map>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/metrics/report.h"
#include "base/mutex.h"
#include "commands/acl/rules.h"
#include "commands/core/command.h"

namespace kiwi::acl {

// Ordered as in Redis. If several selectors deny a command, the DeniedKind with the highest value
// is reported.
enum class DeniedKind : uint8_t {
  kNothing,
  kDatabase,
  kCommand,
  kKey,
  kChannel,
  kAuth,
  kCertificate
};

struct Denied {
  DeniedKind kind = DeniedKind::kNothing;
  std::string object;  // The command's full name, or the denied key, channel or database.
  explicit operator bool() const { return kind != DeniedKind::kNothing; }
};

// Returns the reason as ACL LOG and the audit log name it, such as "key".
std::string_view DeniedReason(DeniedKind kind);
// Returns the text of the error without its code. The text never names a key or a channel.
std::string DeniedText(const Denied& denied, std::string_view user);

// The errors of AclPermissions::CheckOptions end with this text.
inline constexpr std::string_view kOptionDenied = " denied due to insufficient ACL permissions.";

class AclPermissions {
 public:
  explicit AclPermissions(const AclUserRules& rules);

  // Returns true if everything is allowed, including the commands of future versions.
  bool unrestricted() const { return unrestricted_; }
  // Returns true if `other` certainly allows nothing more. It may return false although that holds,
  // because patterns are compared only by their text and their literal prefix.
  bool Includes(const AclPermissions& other) const;
  // Returns the names of Kiwi's own commands that are denied only because a counterpart is
  // (own_commands.h).
  std::vector<std::string_view> WithheldCommands() const;
  // Checks whether the call is allowed. Its arity must already be valid. `db` is the database that
  // will be selected when the call runs.
  Denied Check(const commands::Command& command, commands::Args args, int64_t db) const;
  // Returns true if any selector allows the key. `key_flags` are KeyFlag bits that say what the
  // command does with it.
  bool AllowsKey(std::string_view key, uint16_t key_flags) const;
  // Returns true if a single selector allows both the call and every possible key that begins with
  // one of `prefixes`.
  bool AllowsPrefixes(const commands::Command& command, commands::Args args, int64_t db,
                      std::span<const std::string> prefixes, uint16_t key_flags) const;
  // Returns true if any selector allows the channel. A PSUBSCRIBE pattern (`is_pattern`) must be
  // identical to one of the allowed patterns.
  bool AllowsChannel(std::string_view channel, bool is_pattern) const;
  // Returns an error message if the call has an option that can read arbitrary keys (SORT's BY and
  // GET) and the user may not read all keys. Otherwise returns "". Unlike Check, this is called
  // only when the command runs, not when MULTI queues it.
  std::string CheckOptions(const commands::Command& command, commands::Args args, int64_t db) const;

 private:
  static constexpr size_t kCommandsMax = 1024;
  using CommandSet = std::bitset<kCommandsMax>;  // Indexed by command id.

  struct FirstArg {  // A command that is allowed only with this first argument, as in +select|0.
    int command_id;
    std::string arg;
  };
  struct Selector {
    AclSelectorRules rules;
    CommandSet allowed;
    CommandSet withheld;
    std::vector<FirstArg> first_args;
    bool all_commands = false;
    bool future_commands = false;  // The rules begin with +@all.
  };
  class KeyCache;

  static Selector Compile(const AclSelectorRules& rules);
  // Returns Kiwi's own commands that have a counterpart outside `allowed`.
  static CommandSet LackingCounterparts(const CommandSet& allowed);
  static bool Includes(const Selector& wide, const Selector& narrow);
  static const CommandSet& Everything();
  static CommandSet SetOf(const commands::Command& command);
  // Returns the category's commands and their subcommands, or nothing for an unknown name.
  static CommandSet SetOfCategory(std::string_view name);
  static bool AllowsCommand(const Selector& selector, const commands::Command& command,
                            commands::Args args);
  static bool AllowsKey(const Selector& selector, std::string_view key, uint16_t key_flags);
  static bool AllowsChannel(const Selector& selector, std::string_view channel, bool is_pattern);
  static bool AllowsDatabases(const Selector& selector, const commands::Command& command,
                              commands::Args args, int64_t db, int* position);
  // Returns why the selector denies the call, or kNothing. If a specific argument is denied, sets
  // *position to its index.
  static DeniedKind CheckSelector(const Selector& selector, const commands::Command& command,
                                  commands::Args args, int64_t db, KeyCache& keys, int* position);

  std::vector<Selector> selectors_;
  bool unrestricted_ = false;
};

// --- ACL LOG ---
//
// The denials of this node, for ACL LOG. Similar denials within a minute share one entry.

enum class AclContext : uint8_t { kTopLevel, kMulti, kScript };

struct AclLogEntry {
  uint64_t count = 1;
  Denied denied;
  AclContext context = AclContext::kTopLevel;
  std::string user;
  int64_t unix_ms = 0;      // The time of the last occurrence.
  std::string client_info;  // The CLIENT LIST line of the last occurrence.
  uint64_t id = 0;          // Set by AclLog::Add, like created_unix_ms.
  int64_t created_unix_ms = 0;
};

// Thread-safe.
class AclLog {
 public:
  void Add(AclLogEntry entry) KIWI_EXCLUDES(mu_);
  std::vector<AclLogEntry> Newest(size_t count_max) const KIWI_EXCLUDES(mu_);
  void Reset() KIWI_EXCLUDES(mu_);
  // Returns the number of denials since startup. Reset does not clear it.
  uint64_t Total(DeniedKind kind) const KIWI_EXCLUDES(mu_);
  void AddStats(metrics::Report& out) const KIWI_EXCLUDES(mu_);
  void SetMaxLength(size_t length) KIWI_EXCLUDES(mu_);  // Takes effect with the next entry.

 private:
  mutable Mutex mu_;
  size_t length_max_ KIWI_GUARDED_BY(mu_) = 128;
  uint64_t next_id_ KIWI_GUARDED_BY(mu_) = 0;
  std::map<DeniedKind, uint64_t> totals_ KIWI_GUARDED_BY(mu_);
  std::deque<AclLogEntry> entries_ KIWI_GUARDED_BY(mu_);  // Newest first.
};

}  // namespace kiwi::acl
