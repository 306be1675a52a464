// ACL user rules: the words that ACL SETUSER takes, in a normalized form. The log, checkpoints and
// snapshots store this form. It does not depend on the command table, so nodes that run different
// versions store the same bytes. Each node compiles the rules into AclPermissions.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <tuple>
#include <vector>

#include "base/scheduler/priority.h"
#include "base/status.h"

namespace kiwi::acl {

inline constexpr std::string_view kDefaultUser = "default";

// The limit for one user's encoded rules, so that they fit into a log entry together with other
// commands.
inline constexpr size_t kUserBytesMax = 16 << 20;

// The rules for limits have the names of the options that they lower, as in "maxclients=100".
inline constexpr std::string_view kMaxClientsRule = "maxclients";
inline constexpr std::string_view kWorkLimitRule = "apply-work-limit";

enum KeyAccess : uint8_t { kReadsKeys = 1, kWritesKeys = 2, kReadsAndWritesKeys = 3 };

struct AclKeyPattern {
  std::string pattern;
  uint8_t access = kReadsAndWritesKeys;
  static auto Fields(auto& k) { return std::tie(k.pattern, k.access); }
  bool operator==(const AclKeyPattern&) const = default;
};

struct AclSelectorRules {
  bool all_keys = false;
  bool all_channels = false;
  std::vector<AclKeyPattern> keys;
  std::vector<std::string> channels;
  // Command rules in the order in which they apply, such as "+get", "-config|set", "+@read" and
  // "+select|0". "+@all" can only be first. A rule replaces earlier ones for the same commands.
  std::vector<std::string> commands;
  // The allowed databases in ascending order, or nullopt if all are allowed.
  std::optional<std::vector<int64_t>> databases;
  static auto Fields(auto& s) {
    return std::tie(s.all_keys, s.all_channels, s.keys, s.channels, s.commands, s.databases);
  }
  bool Valid() const;
  bool operator==(const AclSelectorRules&) const = default;
};

struct AclUserRules {
  bool on = false;
  bool nopass = false;
  // Shown by ACL LIST, but has no effect: RESTORE always validates its payload.
  bool skips_sanitize = false;
  std::vector<std::string> passwords;           // SHA-256 hashes, in 64 hexadecimal digits.
  std::vector<AclSelectorRules> selectors{{}};  // The first is the root selector.
  // The default and the ceiling for the user's requests. Never kCritical.
  std::optional<scheduler::Priority> priority;
  uint64_t max_clients = 0;  // Connections on each node; 0 for no limit.
  int64_t work_limit = 0;  // Lowers apply-work-limit for scripts and transactions, unless it is 0.
  static auto Fields(auto& u) {
    return std::tie(u.on, u.nopass, u.skips_sanitize, u.passwords, u.selectors, u.priority,
                    u.max_clients, u.work_limit);
  }
  bool has_limits() const { return max_clients != 0 || work_limit != 0; }
  bool Valid() const;
  bool operator==(const AclUserRules&) const = default;
};

enum class AclError : uint8_t {
  kNone,
  kUnknownName,  // An unknown command or category.
  kSyntax,
  kAfterAllKeys,      // A key pattern after ~*.
  kAfterAllChannels,  // A channel pattern after &*.
  kNoSuchPassword,
  kBadHash,
  kArgOfSubcommand,  // The rule restricts a subcommand's first argument, as in +config|get|port.
  kDatabaseOutOfRange,
  kBadMaxClients,
  kBadWorkLimit,
};
// Returns Redis's text for the error, without a code.
std::string_view AclErrorText(AclError error);

struct AclRuleContext {
  // True if new users, new selectors and `reset` allow all channels (acl-pubsub-default).
  bool all_channels = false;
  // Whether to reject command names that this node's table lacks. The applier turns this off,
  // because the node that proposed the rule may run another version.
  bool check_names = true;
  // If false, the rules for priorities are syntax errors, as they are in version 0.12.
  bool knows_priorities = true;
  // If false, the rules for limits are syntax errors, as they are in version 0.13.
  bool knows_limits = true;
};

// Returns the user of a server without ACLs, who may do everything and needs no password.
AclUserRules OpenUser();
// Returns a disabled user without permissions.
AclUserRules NewUser(const AclRuleContext& context);

// Applies one rule. An error may leave `user` partly changed, so apply rules to a copy.
AclError ApplyAclRule(std::string_view rule, const AclRuleContext& context, AclUserRules* user);

// Copies `words` to `rules`, joining the words of each "(...)" selector into one rule. If a
// selector is not closed, returns its first word. Otherwise returns null.
const std::string_view* JoinSelectors(const std::vector<std::string_view>& words,
                                      std::vector<std::string>* rules);

// Returns the rule with any password replaced by its hash, so that it can go into the Raft log.
std::string WithoutPassword(std::string_view rule);
std::string HashPassword(std::string_view password);  // Returns SHA-256 in hexadecimal digits.

// Returns true if `text` contains whitespace or NUL, which user names and patterns must not.
bool HasBlanks(std::string_view text);

// Converts between a user and the value of its metadata item (docs/formats.md).
std::string EncodeUser(const AclUserRules& user);
Status DecodeUser(std::string_view encoded, AclUserRules* user);
// Gives the commands in the user's rules the names that they have had since version 0.10. Ignoring
// a rule with an old name would lift a denial.
void RenameCommands(AclUserRules* user);

// The text form of a user's rules. kShown matches the output of ACL LIST in Redis. A few rules
// cannot be parsed back from that form, so files use kSaved, which quotes or rewrites those rules.
enum class AclForm : uint8_t { kShown, kSaved };

// Both return the rules that recreate the selector's patterns, such as "~a*" and "&*".
std::vector<std::string> KeyPatternRules(const AclSelectorRules& selector,
                                         AclForm form = AclForm::kShown);
std::vector<std::string> ChannelPatternRules(const AclSelectorRules& selector);
// Returns "+@all" or "-@all", and then the command rules in the order in which they were given.
// Omits rules for commands that only another Kiwi version knows.
std::vector<std::string> CommandRules(const AclSelectorRules& selector);
// Returns true for "priority=..." and "resetpriority", which need keyspace::kLevelOfVersion13.
bool IsPriorityRule(std::string_view rule);
// Returns true for "maxclients=..." and "apply-work-limit=...", which need
// keyspace::kLevelOfVersion14.
bool IsLimitRule(std::string_view rule);
// Returns "alldbs", "resetdbs", or a rule such as "db=0,1".
std::string DatabaseRule(const AclSelectorRules& selector);

// Returns the word in double quotes, in the form that SplitArgs reads. Whitespace, quotes,
// parentheses and semicolons are escaped, so that no file parser mistakes them for syntax.
std::string QuoteRule(std::string_view word);
// Returns true if SplitArgs would change or split the word.
bool NeedsQuotes(std::string_view word);

}  // namespace kiwi::acl
