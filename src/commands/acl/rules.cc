#include "commands/acl/rules.h"

#include <openssl/evp.h>
#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <charconv>
#include <string>
#include <string_view>
#include <utility>

#include "base/check.h"
#include "base/fields.h"
#include "base/numbers.h"
#include "base/split_args.h"
#include "base/text.h"
#include "commands/core/args.h"
#include "commands/core/command.h"
#include "commands/core/spec.h"
#include "keyspace/settings.h"

namespace kiwi::acl {
namespace {

// Commands and categories that exist only in other servers. Rules may name them, so that ACL files
// from those servers still load. A name that ends with "." or "|" is a prefix.
constexpr std::string_view kForeignNames[] = {
    // Modules
    "@bloom", "@cms", "@cuckoo", "@tdigest", "@timeseries", "@topk", "_ft.", "bf.", "cf.", "cms.",
    "ft.", "json.", "search.", "tdigest.", "timeseries.", "topk.", "ts.",
    // Arrays and vector sets
    "@array", "arcount", "ardel", "ardelrange", "arget", "argetrange", "argrep", "arinfo",
    "arinsert", "arlastitems", "arlen", "armget", "armset", "arnext", "arop", "arring", "arscan",
    "arseek", "arset", "vadd", "vcard", "vdim", "vemb", "vgetattr", "vinfo", "vismember", "vlinks",
    "vrandmember", "vrange", "vrem", "vsetattr", "vsim",
    // Other commands
    "cluster|cancelslotmigrations", "cluster|flushslot", "cluster|getslotmigrations",
    "cluster|migrateslots", "cluster|migration", "cluster|syncslots", "trimslots"};

// Returns true if `name` is in kForeignNames, ignoring case. `name` is a rule without its sign,
// such as "@bloom".
bool IsForeignName(std::string_view name) {
  const std::string lower = AsciiLower(name);
  return std::ranges::any_of(kForeignNames, [&](std::string_view foreign) {
    const bool is_prefix = foreign.ends_with('.') || foreign.ends_with('|');
    return is_prefix ? lower.starts_with(foreign) && !HasBlanks(lower) : lower == foreign;
  });
}

constexpr size_t kHashDigits = 64;

bool IsHash(std::string_view text) {
  return text.size() == kHashDigits && std::all_of(text.begin(), text.end(), [](char c) {
           return (c >= '0' && c <= '9') || (c >= 'a' && c <= 'f');
         });
}

// --- command rules ---

// Checks the name in a rule such as "+config|get". `name` omits the sign.
AclError CheckCommandName(std::string_view name, bool allow) {
  const auto find = [](std::string_view full_name) -> const commands::Command* {
    const commands::Command* const command = commands::CommandTable::Get().FindByName(full_name);
    return command == nullptr || command->Is(commands::kInternal) ? nullptr : command;
  };
  const size_t bar = name.rfind('|');
  if (!allow || bar == std::string_view::npos) {
    return find(name) == nullptr ? AclError::kUnknownName : AclError::kNone;
  }
  const commands::Command* const command = find(name.substr(0, bar));
  if (command == nullptr) return AclError::kUnknownName;
  if (command->parent != nullptr) return AclError::kArgOfSubcommand;
  if (bar + 1 == name.size()) return AclError::kSyntax;
  const bool known = command->subcommands.empty() || find(name) != nullptr;
  return known ? AclError::kNone : AclError::kUnknownName;
}

AclError CheckName(std::string_view rule) {
  if (IsForeignName(rule.substr(1))) return AclError::kNone;
  if (rule.starts_with("+@") || rule.starts_with("-@")) {
    return commands::CategoryByName(rule.substr(2)) ? AclError::kNone : AclError::kUnknownName;
  }
  return CheckCommandName(rule.substr(1), rule.front() == '+');
}

// Returns true if a rule for `later` covers every command that a rule for `earlier` covers.
bool Covers(std::string_view later, std::string_view earlier) {
  return earlier.starts_with(later) &&
         (earlier.size() == later.size() || earlier[later.size()] == '|');
}

// Appends the rule and drops the earlier rules that it overrides, so that the list stays short no
// matter how often the user is modified.
void AddCommandRule(std::string_view rule, std::vector<std::string>* rules) {
  const std::string lower = AsciiLower(rule.substr(1));
  std::erase_if(*rules, [&](const std::string& earlier) {
    return earlier != "+@all" && Covers(lower, AsciiLower(std::string_view(earlier).substr(1)));
  });
  rules->push_back(AsciiLower(rule));
}

// --- patterns ---

// Applies "%RW~pattern" or "~pattern".
AclError AddKeyPattern(std::string_view rule, AclSelectorRules* selector) {
  if (selector->all_keys) return AclError::kAfterAllKeys;
  AclKeyPattern added{.pattern = {}, .access = kReadsAndWritesKeys};
  size_t at = 1;
  if (rule.front() == '%') {
    added.access = 0;
    for (; at < rule.size() && rule[at] != '~'; ++at) {
      const char letter = static_cast<char>(rule[at] | 0x20);
      const uint8_t access = letter == 'r' ? kReadsKeys : letter == 'w' ? kWritesKeys : 0;
      if (access == 0 || (added.access & access) != 0) return AclError::kSyntax;
      added.access |= access;
    }
    if (added.access == 0) return AclError::kSyntax;
    at = std::min(at + 1, rule.size());
  }
  added.pattern = rule.substr(at);
  if (HasBlanks(added.pattern)) return AclError::kSyntax;
  for (AclKeyPattern& key : selector->keys) {
    if (key.pattern != added.pattern) continue;
    key.access |= added.access;
    return AclError::kNone;
  }
  selector->keys.push_back(std::move(added));
  return AclError::kNone;
}

AclError AddChannelPattern(std::string_view pattern, AclSelectorRules* selector) {
  if (selector->all_channels) return AclError::kAfterAllChannels;
  if (HasBlanks(pattern)) return AclError::kSyntax;
  auto& channels = selector->channels;
  if (std::find(channels.begin(), channels.end(), pattern) == channels.end()) {
    channels.emplace_back(pattern);
  }
  return AclError::kNone;
}

void SetAllKeys(bool all, AclSelectorRules* selector) {
  selector->all_keys = all;
  selector->keys.clear();
}

void SetAllChannels(bool all, AclSelectorRules* selector) {
  selector->all_channels = all;
  selector->channels.clear();
}

// Replaces the selector's allowed databases with those in `list`, such as "0,1".
AclError SetDatabases(std::string_view list, AclSelectorRules* selector) {
  std::vector<int64_t> databases;
  for (size_t begin = 0; begin <= list.size();) {
    const std::string_view text = list.substr(begin, list.find(',', begin) - begin);
    begin += text.size() + 1;
    const char* const end = text.data() + text.size();
    int64_t db = -1;  // from_chars leaves -1 on overflow, which the range check rejects.
    if (text.empty() || std::from_chars(text.data(), end, db).ptr != end) return AclError::kSyntax;
    if (db < 0 || db > INT32_MAX) return AclError::kDatabaseOutOfRange;
    databases.push_back(db);
  }
  std::ranges::sort(databases);
  databases.erase(std::unique(databases.begin(), databases.end()), databases.end());
  selector->databases = std::move(databases);
  return AclError::kNone;
}

// --- selectors and users ---

AclError ApplyToSelector(std::string_view rule, const AclRuleContext& context,
                         AclSelectorRules* selector) {
  const auto is = [rule](std::string_view lower) {
    return commands::EqualsIgnoreCase(rule, lower);
  };
  if (is("allkeys") || rule == "~*") {
    SetAllKeys(true, selector);
  } else if (is("resetkeys")) {
    SetAllKeys(false, selector);
  } else if (is("allchannels") || rule == "&*") {
    SetAllChannels(true, selector);
  } else if (is("resetchannels")) {
    SetAllChannels(false, selector);
  } else if (is("alldbs")) {
    selector->databases.reset();
  } else if (is("resetdbs")) {
    selector->databases.emplace();
  } else if (commands::EqualsIgnoreCase(rule.substr(0, 3), "db=")) {
    return SetDatabases(rule.substr(3), selector);
  } else if (is("allcommands") || is("+@all")) {
    selector->commands = {"+@all"};
  } else if (is("nocommands") || is("-@all")) {
    selector->commands.clear();
  } else if (rule.starts_with('~') || rule.starts_with('%')) {
    return AddKeyPattern(rule, selector);
  } else if (rule.starts_with('&')) {
    return AddChannelPattern(rule.substr(1), selector);
  } else if (rule.starts_with('+') || rule.starts_with('-')) {
    const AclError error = context.check_names ? CheckName(rule) : AclError::kNone;
    if (error != AclError::kNone) return error;
    AddCommandRule(rule, &selector->commands);
  } else {
    return AclError::kSyntax;
  }
  return AclError::kNone;
}

// Applies a rule such as "(+get ~key)".
AclError AddSelector(std::string_view rule, const AclRuleContext& context, AclUserRules* user) {
  std::vector<std::string> words;
  // Unbalanced quotes yield an empty selector.
  (void)SplitArgs(rule.substr(1, rule.size() - 2), &words);
  AclSelectorRules selector{.all_channels = context.all_channels};
  for (const std::string& word : words) {
    const AclError error = ApplyToSelector(word, context, &selector);
    if (error != AclError::kNone) return error;
  }
  user->selectors.push_back(std::move(selector));
  return AclError::kNone;
}

// Applies ">password", "#hash", "<password" or "!hash".
AclError ChangePassword(std::string_view rule, AclUserRules* user) {
  const char kind = rule.front();
  std::string hash(rule.substr(1));
  if (kind == '>' || kind == '<') {
    hash = HashPassword(hash);
  } else if (!IsHash(hash)) {
    return AclError::kBadHash;
  }
  auto& passwords = user->passwords;
  const auto found = std::find(passwords.begin(), passwords.end(), hash);
  if (kind == '>' || kind == '#') {
    if (found == passwords.end()) passwords.push_back(std::move(hash));
    user->nopass = false;
  } else {
    if (found == passwords.end()) return AclError::kNoSuchPassword;
    passwords.erase(found);
  }
  return AclError::kNone;
}

constexpr std::string_view kPriorityRule = "priority=";
constexpr std::string_view kResetPriorityRule = "resetpriority";
constexpr scheduler::Priority kUserPriorities[] = {
    scheduler::Priority::kHigh, scheduler::Priority::kNormal, scheduler::Priority::kLow};

// Applies a rule for which IsPriorityRule is true.
AclError ChangePriority(std::string_view rule, AclUserRules* user) {
  user->priority.reset();
  if (commands::EqualsIgnoreCase(rule, kResetPriorityRule)) return AclError::kNone;
  for (const scheduler::Priority priority : kUserPriorities) {
    if (commands::EqualsIgnoreCase(rule.substr(kPriorityRule.size()),
                                   scheduler::PriorityName(priority)))
      user->priority = priority;
  }
  return user->priority ? AclError::kNone : AclError::kSyntax;
}

bool SetsLimit(std::string_view rule, std::string_view name) {
  return rule.find('=') == name.size() &&
         commands::EqualsIgnoreCase(rule.substr(0, name.size()), name);
}

// Applies a rule for which IsLimitRule is true. The ranges are those of the options.
AclError ChangeLimit(std::string_view rule, AclUserRules* user) {
  constexpr int64_t kWorkMin = 1000;
  const std::string_view text = rule.substr(rule.find('=') + 1);
  int64_t value = 0;
  const auto parse = [&](int64_t min, int64_t max) {
    return commands::EqualsIgnoreCase(text, "none") ||
           (ParseInt64(text, &value) && value >= min && value <= max);
  };
  if (SetsLimit(rule, kMaxClientsRule)) {
    if (!parse(1, UINT32_MAX)) return AclError::kBadMaxClients;
    user->max_clients = static_cast<uint64_t>(value);
  } else {
    if (!parse(kWorkMin, keyspace::kApplyLimitMax)) return AclError::kBadWorkLimit;
    user->work_limit = value;
  }
  return AclError::kNone;
}

// --- metadata items ---

constexpr uint8_t kUserFormat = 1;

// These two forms omit the last fields, so that a user who does not need them has the same item as
// in versions 0.13 and 0.12.
struct UserWithoutLimits {
  const AclUserRules& rules;
  static auto Fields(auto& w) {
    const AclUserRules& u = w.rules;
    return std::tie(u.on, u.nopass, u.skips_sanitize, u.passwords, u.selectors, u.priority);
  }
};
struct UserWithoutPriority {
  const AclUserRules& rules;
  static auto Fields(auto& w) {
    const AclUserRules& u = w.rules;
    return std::tie(u.on, u.nopass, u.skips_sanitize, u.passwords, u.selectors);
  }
};

}  // namespace

std::string_view AclErrorText(AclError error) {
  switch (error) {
    case AclError::kNone:
      return "";
    case AclError::kUnknownName:
      return "Unknown command or category name in ACL";
    case AclError::kSyntax:
      return "Syntax error";
    case AclError::kAfterAllKeys:
      return "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does "
             "not have any effect. Try 'resetkeys' to start with an empty list of patterns";
    case AclError::kAfterAllChannels:
      return "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and "
             "does not have any effect. Try 'resetchannels' to start with an empty list of "
             "channels";
    case AclError::kNoSuchPassword:
      return "The password you are trying to remove from the user does not exist";
    case AclError::kBadHash:
      return "The password hash must be exactly 64 characters and contain only lowercase "
             "hexadecimal characters";
    case AclError::kArgOfSubcommand:
      return "Allowing first-arg of a subcommand is not supported";
    case AclError::kDatabaseOutOfRange:
      return "The provided database ID is out of range";
    case AclError::kBadMaxClients:
      return "The limit must be a number of connections from 1 to 4294967295, or 'none'";
    case AclError::kBadWorkLimit:
      return "The limit must be a number of Lua instructions from 1000 to 2^60, or 'none'";
  }
  return "";
}

AclUserRules OpenUser() {
  return {.on = true,
          .nopass = true,
          .selectors = {{.all_keys = true, .all_channels = true, .commands = {"+@all"}}}};
}

AclUserRules NewUser(const AclRuleContext& context) {
  return {.selectors = {{.all_channels = context.all_channels}}};
}

AclError ApplyAclRule(std::string_view rule, const AclRuleContext& context, AclUserRules* user) {
  const auto is = [rule](std::string_view lower) {
    return commands::EqualsIgnoreCase(rule, lower);
  };
  if (rule.empty()) return AclError::kNone;
  if (is("on")) {
    user->on = true;
  } else if (is("off")) {
    user->on = false;
  } else if (is("sanitize-payload") || is("skip-sanitize-payload")) {
    user->skips_sanitize = is("skip-sanitize-payload");
  } else if (is("nopass") || is("resetpass")) {
    user->nopass = is("nopass");
    user->passwords.clear();
  } else if (std::string_view("><#!").find(rule.front()) != std::string_view::npos) {
    return ChangePassword(rule, user);
  } else if (rule.front() == '(' && rule.back() == ')') {
    return AddSelector(rule, context, user);
  } else if (is("clearselectors")) {
    user->selectors.resize(1);
  } else if (context.knows_priorities && IsPriorityRule(rule)) {
    return ChangePriority(rule, user);
  } else if (context.knows_limits && IsLimitRule(rule)) {
    return ChangeLimit(rule, user);
  } else if (is("reset")) {
    *user = NewUser(context);
  } else {
    return ApplyToSelector(rule, context, &user->selectors.front());
  }
  return AclError::kNone;
}

const std::string_view* JoinSelectors(const std::vector<std::string_view>& words,
                                      std::vector<std::string>* rules) {
  const std::string_view* open = nullptr;
  std::string selector;
  for (const std::string_view& word : words) {
    if (open == nullptr && word.starts_with('(') && !word.ends_with(')')) {
      selector = word;
      open = &word;
    } else if (open == nullptr) {
      rules->emplace_back(word);
    } else {
      selector += ' ';
      selector += word;
      if (!word.ends_with(')')) continue;
      rules->push_back(std::exchange(selector, {}));
      open = nullptr;
    }
  }
  return open;
}

std::string WithoutPassword(std::string_view rule) {
  if (rule.starts_with('>')) return "#" + HashPassword(rule.substr(1));
  if (rule.starts_with('<')) return "!" + HashPassword(rule.substr(1));
  return std::string(rule);
}

std::string HashPassword(std::string_view password) {
  unsigned char digest[EVP_MAX_MD_SIZE];
  unsigned int size = 0;
  KIWI_CHECK(
      EVP_Digest(password.data(), password.size(), digest, &size, EVP_sha256(), nullptr) == 1,
      "OpenSSL computes no SHA-256");
  static constexpr char kDigits[] = "0123456789abcdef";
  std::string hex;
  for (unsigned int i = 0; i < size; ++i) {
    hex += kDigits[digest[i] >> 4];
    hex += kDigits[digest[i] & 15];
  }
  return hex;
}

bool HasBlanks(std::string_view text) {
  return std::any_of(text.begin(), text.end(), [](char c) { return c == '\0' || IsSpace(c); });
}

bool AclSelectorRules::Valid() const {
  if (!databases || databases->empty()) return true;
  return std::ranges::is_sorted(*databases) && databases->front() >= 0 &&
         databases->back() <= INT32_MAX;
}

bool AclUserRules::Valid() const {
  return !selectors.empty() && (!priority || std::ranges::count(kUserPriorities, *priority) != 0);
}

std::string EncodeUser(const AclUserRules& user) {
  if (user.has_limits()) return Encode(kUserFormat) + Encode(user);
  return Encode(kUserFormat) +
         (user.priority ? Encode(UserWithoutLimits{user}) : Encode(UserWithoutPriority{user}));
}

Status DecodeUser(std::string_view in, AclUserRules* user) {
  const Status malformed{StatusCode::kCorruption, "malformed record of an ACL user"};
  uint8_t format = 0;
  if (!Get(&in, &format)) return malformed;
  if (format != kUserFormat) {
    return {StatusCode::kSerialization, "an ACL user of format " + std::to_string(format) +
                                            ", but this build reads format " +
                                            std::to_string(kUserFormat)};
  }
  *user = {};
  return Get(&in, user) && in.empty() ? Status() : malformed;
}

void RenameCommands(AclUserRules* user) {
  for (AclSelectorRules& selector : user->selectors) {
    for (std::string& rule : selector.commands) {
      if (rule.empty()) continue;
      if (rule.substr(1) == "raft.snapshot") rule.replace(1, rule.size(), "raft.checkpoint");
      if (rule.substr(1) == "raft.void") rule.replace(1, rule.size(), "raft.skip_poison");
    }
  }
}

std::vector<std::string> KeyPatternRules(const AclSelectorRules& selector, AclForm form) {
  if (selector.all_keys) return {"~*"};
  std::vector<std::string> rules;
  for (const AclKeyPattern& key : selector.keys) {
    std::string access;
    if (key.access == kReadsKeys) access = "%R";
    if (key.access == kWritesKeys) access = "%W";
    // Save the pattern "*" as "%RW~*". A plain "~*" would be parsed as allkeys, after which further
    // key patterns are rejected.
    if (access.empty() && key.pattern == "*" && form == AclForm::kSaved) access = "%RW";
    rules.push_back(access + "~" + key.pattern);
  }
  return rules;
}

std::vector<std::string> ChannelPatternRules(const AclSelectorRules& selector) {
  if (selector.all_channels) return {"&*"};
  std::vector<std::string> rules;
  rules.reserve(selector.channels.size());
  for (const std::string& channel : selector.channels) rules.push_back("&" + channel);
  return rules;
}

std::vector<std::string> CommandRules(const AclSelectorRules& selector) {
  std::vector<std::string> rules = {"-@all"};
  for (const std::string& rule : selector.commands) {
    if (rule == "+@all") {
      rules = {rule};
    } else if (CheckName(rule) == AclError::kNone) {
      rules.push_back(rule);
    }
  }
  return rules;
}

bool IsPriorityRule(std::string_view rule) {
  return commands::EqualsIgnoreCase(rule.substr(0, kPriorityRule.size()), kPriorityRule) ||
         commands::EqualsIgnoreCase(rule, kResetPriorityRule);
}

bool IsLimitRule(std::string_view rule) {
  return SetsLimit(rule, kMaxClientsRule) || SetsLimit(rule, kWorkLimitRule);
}

std::string DatabaseRule(const AclSelectorRules& selector) {
  if (!selector.databases) return "alldbs";
  if (selector.databases->empty()) return "resetdbs";
  return fmt::format("db={}", fmt::join(*selector.databases, ","));
}

std::string QuoteRule(std::string_view word) {
  constexpr std::string_view kSyntax = "\"'\\();";
  std::string quoted = "\"";
  for (const char c : word) {
    const auto byte = static_cast<uint8_t>(c);
    const bool plain = byte > ' ' && byte < 0x7f && kSyntax.find(c) == std::string_view::npos;
    quoted += plain ? std::string(1, c) : fmt::format("\\x{:02x}", byte);
  }
  return quoted + '"';
}

bool NeedsQuotes(std::string_view word) {
  return word.empty() || HasBlanks(word) || word.find_first_of("\"'") != std::string_view::npos;
}

}  // namespace kiwi::acl
