// ACL users as rules: the words that ACL SETUSER takes, in a normal form. This is what the log, checkpoints
// and snapshots hold. It depends on no command table, so that nodes of different versions hold the same;
// AclPermissions is what a node makes of it.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <tuple>
#include <vector>

#include "base/status.h"

namespace kiwi::acl {

inline constexpr std::string_view kDefaultUser = "default";

// Beyond these, a user's rules would no longer fit into log entries that also carry commands.
inline constexpr size_t kUserBytesMax = 16 << 20;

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
  // In the order in which they apply: "+@all" (only as the first), "+get", "-config|set", "+@read",
  // "+select|0". A later rule about the same commands has replaced an earlier one.
  std::vector<std::string> commands;
  // These are the allowed databases in ascending order. Without a list, all are allowed.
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
  bool skips_sanitize = false;                  // It is only shown; every payload is checked.
  std::vector<std::string> passwords;           // SHA-256, in 64 hexadecimal digits
  std::vector<AclSelectorRules> selectors{{}};  // the first is the user's own, without parentheses
  static auto Fields(auto& u) {
    return std::tie(u.on, u.nopass, u.skips_sanitize, u.passwords, u.selectors);
  }
  bool Valid() const { return !selectors.empty(); }
  bool operator==(const AclUserRules&) const = default;
};

enum class AclError : uint8_t {
  kNone,
  kUnknownName,  // of a command or category
  kSyntax,
  kAfterAllKeys,      // a pattern behind ~*
  kAfterAllChannels,  // a pattern behind &*
  kNoSuchPassword,
  kBadHash,
  kArgOfSubcommand,  // +config|get|port
  kDatabaseOutOfRange,
};
std::string_view AclErrorText(AclError error);  // as Redis words it, without a code

struct AclRuleContext {
  // acl-pubsub-default: new users and selectors, and `reset`, allow all channels.
  bool all_channels = false;
  // Refuse names that this node's command table does not have. Apply never does: another version may
  // have them.
  bool check_names = true;
};

// The user of a server without ACLs: everything is allowed, without a password.
AclUserRules OpenUser();
AclUserRules NewUser(const AclRuleContext& context);  // off, and allowed nothing

// Applies one rule. After an error the user is spoilt: apply rules to a copy.
AclError ApplyAclRule(std::string_view rule, const AclRuleContext& context, AclUserRules* user);

// Joins the words between "(" and ")" into one rule. Returns the word where an unclosed selector begins, or
// null.
const std::string_view* JoinSelectors(const std::vector<std::string_view>& words,
                                      std::vector<std::string>* rules);

// The rule as it may be logged: passwords are replaced by their hashes.
std::string WithoutPassword(std::string_view rule);
std::string HashPassword(std::string_view password);  // SHA-256 in hexadecimal digits

// User names and patterns contain neither blanks nor NUL.
bool HasBlanks(std::string_view text);

// The value of a user's record (docs/formats.md).
std::string EncodeUser(const AclUserRules& user);
Status DecodeUser(std::string_view encoded, AclUserRules* user);

// Users are shown to clients as Redis shows them. Some rules would be read back wrongly in that form,
// so files get a form of their own, which differs only for such rules.
enum class AclForm : uint8_t { kShown, kSaved };

// These functions return the rules that give a new selector its patterns, such as "~a*" and "&*".
std::vector<std::string> KeyPatternRules(const AclSelectorRules& selector,
                                         AclForm form = AclForm::kShown);
std::vector<std::string> ChannelPatternRules(const AclSelectorRules& selector);
// Returns "+@all" or "-@all", and then the rules in the order in which they were given. Names that
// only another version knows are left out.
std::vector<std::string> CommandRules(const AclSelectorRules& selector);
// Returns "alldbs", "resetdbs", or a rule such as "db=0,1".
std::string DatabaseRule(const AclSelectorRules& selector);

// Returns the word in double quotes, as SplitArgs reads it. Escapes replace all blanks, quotes,
// parentheses and semicolons, so that no reader of a file takes them for syntax.
std::string QuoteRule(std::string_view word);
// Returns true if SplitArgs would not read the word as it is.
bool NeedsQuotes(std::string_view word);

}  // namespace kiwi::acl
