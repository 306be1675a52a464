#include "commands/acl/permissions.h"

#include <algorithm>
#include <cstdlib>
#include <map>
#include <utility>

#include "base/check.h"
#include "base/glob.h"
#include "base/numbers.h"
#include "base/text.h"
#include "commands/acl/own_commands.h"
#include "commands/core/args.h"
#include "commands/core/key_access.h"
#include "commands/core/once_call.h"
#include "commands/core/spec.h"

namespace kiwi::acl {

namespace {

// Returns the access that a key pattern must grant for these KeyFlag bits.
uint8_t AccessFor(uint16_t key_flags) {
  uint8_t access = 0;
  if (key_flags & commands::kKeyAccess) access |= kReadsKeys;
  if (key_flags & (commands::kKeyInsert | commands::kKeyDelete | commands::kKeyUpdate))
    access |= kWritesKeys;
  return access;
}

// Returns true if the command needs permission to access the selected database.
bool UsesSelectedDatabase(const commands::Command& command) {
  // Use the spec that COMMAND shows. `command` may be a variant with other flags, and so with other
  // ACL categories.
  const commands::CommandSpec& spec = *commands::CommandTable::Get().ById(command.id).spec;
  const bool has_keys = spec.keys.first != 0 || spec.find_keys != nullptr;
  if (has_keys) return (spec.key_flags & commands::kKeyNotKey) == 0;
  constexpr uint32_t kOnData = commands::kCatKeyspace | commands::kCatRead | commands::kCatWrite;
  return spec.find_databases == nullptr && (commands::AclCategories(spec) & kOnData) != 0;
}

template <typename Visit>
void ForEachPublicCommand(Visit visit) {
  for (const commands::Command& command : commands::CommandTable::Get().commands()) {
    if (command.Is(commands::kInternal)) continue;
    visit(command);
    for (const commands::Command& subcommand : command.subcommands) visit(subcommand);
  }
}

}  // namespace

std::string_view DeniedReason(DeniedKind kind) {
  switch (kind) {
    case DeniedKind::kDatabase:
      return "database";
    case DeniedKind::kKey:
      return "key";
    case DeniedKind::kChannel:
      return "channel";
    case DeniedKind::kAuth:
      return "auth";
    case DeniedKind::kCertificate:
      return "tls-cert";
    default:
      return "command";
  }
}

std::string DeniedText(const Denied& denied, std::string_view user) {
  switch (denied.kind) {
    case DeniedKind::kDatabase:
      return "No permissions to access database";
    case DeniedKind::kKey:
      return "No permissions to access a key";
    case DeniedKind::kChannel:
      return "No permissions to access a channel";
    default:
      return "User " + std::string(user) + " has no permissions to run the '" + denied.object +
             "' command";
  }
}

// --- from rules to permissions ---

const AclPermissions::CommandSet& AclPermissions::Everything() {
  static const CommandSet everything = [] {
    KIWI_CHECK(commands::CommandTable::Get().id_count() <= static_cast<int>(kCommandsMax),
               "more commands than ACL bitmaps hold");
    CommandSet all;
    ForEachPublicCommand(
        [&](const commands::Command& command) { all.set(static_cast<size_t>(command.id)); });
    return all;
  }();
  return everything;
}

// Returns the command together with its subcommands, because a rule for a container command such as
// CONFIG also covers its subcommands.
AclPermissions::CommandSet AclPermissions::SetOf(const commands::Command& command) {
  CommandSet set;
  set.set(static_cast<size_t>(command.id));
  for (const commands::Command& subcommand : command.subcommands) {
    set.set(static_cast<size_t>(subcommand.id));
  }
  return set;
}

AclPermissions::CommandSet AclPermissions::SetOfCategory(std::string_view name) {
  static const auto sets = [] {
    std::map<uint32_t, CommandSet> all;
    for (const std::string_view known : commands::CategoryNames(~uint32_t{0})) {
      const uint32_t category = *commands::CategoryByName(known);
      CommandSet& set = all[category];
      ForEachPublicCommand([&](const commands::Command& command) {
        if ((commands::AclCategories(*command.spec) & category) != 0) set |= SetOf(command);
      });
    }
    return all;
  }();
  const std::optional<commands::Category> category = commands::CategoryByName(name);
  return category ? sets.at(*category) : CommandSet();
}

AclPermissions::CommandSet AclPermissions::LackingCounterparts(const CommandSet& allowed) {
  // The commands and the counterparts of each row of kOwnCommands.
  static const auto rows = [] {
    std::vector<std::pair<CommandSet, CommandSet>> all(std::size(kOwnCommands));
    ForEachPublicCommand([&all](const commands::Command& command) {
      const auto id = static_cast<size_t>(command.id);
      bool has_row = !command.subcommands.empty() || command.spec->name == "help";
      for (size_t i = 0; i < all.size(); ++i) {
        if (!has_row && command.full_name.starts_with(kOwnCommands[i].prefix)) {
          all[i].first.set(id);
          has_row = true;
        }
        const std::string counterparts = " " + std::string(kOwnCommands[i].counterparts) + " ";
        if (counterparts.find(" " + command.full_name + " ") != std::string::npos)
          all[i].second.set(id);
      }
    });
    return all;
  }();
  CommandSet lacking;
  for (const auto& [own, counterparts] : rows) {
    if ((counterparts & ~allowed).any()) lacking |= own;
  }
  return lacking;
}

// Turns a selector's rules into a command bitmap. Skips unknown command names, which another Kiwi
// version may have stored.
AclPermissions::Selector AclPermissions::Compile(const AclSelectorRules& rules) {
  Selector selector{.rules = rules};
  CommandSet named;  // Granted by name, and not denied since.
  for (const std::string& rule : rules.commands) {
    if (rule == "+@all") {
      selector.allowed = Everything();
      selector.future_commands = true;
      continue;
    }
    const bool allow = rule.front() == '+';
    const std::string_view name = std::string_view(rule).substr(1);
    CommandSet set;
    if (name.starts_with('@')) {
      set = SetOfCategory(name.substr(1));
    } else if (const commands::Command* const command =
                   commands::CommandTable::Get().FindByName(name)) {
      set = SetOf(*command);
    } else if (const size_t bar = name.find('|'); bar != std::string_view::npos) {
      const commands::Command* const whole =
          commands::CommandTable::Get().FindByName(name.substr(0, bar));
      if (whole != nullptr && whole->subcommands.empty() && allow) {
        selector.first_args.push_back(
            {.command_id = whole->id, .arg = std::string(name.substr(bar + 1))});
      }
    }
    std::erase_if(selector.first_args, [&](const FirstArg& arg) {
      return set.test(static_cast<size_t>(arg.command_id));
    });
    selector.allowed = allow ? selector.allowed | set : selector.allowed & ~set;
    if (!allow) named &= ~set;
    if (allow && !name.starts_with('@')) named |= set;
  }
  selector.withheld = selector.allowed & ~named & LackingCounterparts(selector.allowed);
  selector.allowed &= ~selector.withheld;
  selector.all_commands = selector.future_commands && selector.allowed == Everything();
  return selector;
}

AclPermissions::AclPermissions(const AclUserRules& rules) {
  for (const AclSelectorRules& selector : rules.selectors) {
    selectors_.push_back(Compile(selector));
    const Selector& compiled = selectors_.back();
    unrestricted_ = unrestricted_ || (compiled.all_commands && compiled.rules.all_keys &&
                                      compiled.rules.all_channels && !compiled.rules.databases);
  }
}

std::vector<std::string_view> AclPermissions::WithheldCommands() const {
  CommandSet withheld;
  for (const Selector& selector : selectors_) withheld |= selector.withheld;
  for (const Selector& selector : selectors_) withheld &= ~selector.allowed;
  std::vector<std::string_view> names;
  ForEachPublicCommand([&](const commands::Command& command) {
    if (withheld.test(static_cast<size_t>(command.id))) names.push_back(command.full_name);
  });
  std::ranges::sort(names);
  return names;
}

bool AclPermissions::Includes(const Selector& wide, const Selector& narrow) {
  if (narrow.allowed.none() && narrow.first_args.empty()) return true;
  const AclSelectorRules& ours = wide.rules;
  const AclSelectorRules& theirs = narrow.rules;
  const auto has_first_arg = [&wide](const FirstArg& wanted) {
    return wide.allowed.test(static_cast<size_t>(wanted.command_id)) ||
           std::ranges::any_of(wide.first_args, [&wanted](const FirstArg& own) {
             return own.command_id == wanted.command_id && own.arg == wanted.arg;
           });
  };
  const auto has_keys = [&ours](const AclKeyPattern& wanted) {
    const std::string prefix = wanted.pattern.substr(0, wanted.pattern.find_first_of("*?[\\"));
    return std::ranges::any_of(ours.keys, [&](const AclKeyPattern& own) {
      return (own.access & wanted.access) == wanted.access &&
             (own.pattern == wanted.pattern || GlobMatchesPrefix(own.pattern, prefix));
    });
  };
  const auto has_channels = [&wide](const std::string& wanted) {
    return AllowsChannel(wide, wanted, /*is_pattern=*/true);
  };
  return (narrow.allowed & ~wide.allowed).none() &&
         std::ranges::all_of(narrow.first_args, has_first_arg) &&
         (ours.all_keys || (!theirs.all_keys && std::ranges::all_of(theirs.keys, has_keys))) &&
         (theirs.all_channels ? ours.all_channels
                              : std::ranges::all_of(theirs.channels, has_channels)) &&
         (!ours.databases ||
          (theirs.databases && std::ranges::includes(*ours.databases, *theirs.databases)));
}

bool AclPermissions::Includes(const AclPermissions& other) const {
  return unrestricted_ || std::ranges::all_of(other.selectors_, [this](const Selector& narrow) {
           return std::ranges::any_of(
               selectors_, [&narrow](const Selector& wide) { return Includes(wide, narrow); });
         });
}

// --- checks ---

// Caches the keys of the command being checked, so that they are not extracted again for each
// selector.
class AclPermissions::KeyCache {
 public:
  const std::vector<commands::KeyUse>& Of(const commands::Command& command, commands::Args args) {
    thread_local std::vector<commands::KeyUse> uses;  // Reused by each check.
    if (!found_) {
      uses.clear();
      commands::FindKeyUses(command, args, &uses);
      found_ = true;
    }
    return uses;
  }

 private:
  bool found_ = false;
};

bool AclPermissions::AllowsCommand(const Selector& selector, const commands::Command& command,
                                   commands::Args args) {
  if (selector.all_commands || command.Is(commands::kNoAuth)) return true;
  if (selector.allowed.test(static_cast<size_t>(command.id))) return true;
  return args.size() > 1 && std::any_of(selector.first_args.begin(), selector.first_args.end(),
                                        [&](const FirstArg& allowed) {
                                          return allowed.command_id == command.id &&
                                                 AsciiLower(allowed.arg) == AsciiLower(args[1]);
                                        });
}

bool AclPermissions::AllowsKey(const Selector& selector, std::string_view key, uint16_t key_flags) {
  if (selector.rules.all_keys) return true;
  const uint8_t access = AccessFor(key_flags);
  return std::any_of(
      selector.rules.keys.begin(), selector.rules.keys.end(), [&](const AclKeyPattern& allowed) {
        return (allowed.access & access) == access && GlobMatch(allowed.pattern, key);
      });
}

bool AclPermissions::AllowsChannel(const Selector& selector, std::string_view channel,
                                   bool is_pattern) {
  if (selector.rules.all_channels) return true;
  const auto& channels = selector.rules.channels;
  return std::any_of(channels.begin(), channels.end(), [&](const std::string& allowed) {
    return is_pattern ? allowed == channel : GlobMatch(allowed, channel);
  });
}

bool AclPermissions::AllowsDatabases(const Selector& selector, const commands::Command& command,
                                     commands::Args args, int64_t db, int* position) {
  if (!selector.rules.databases) return true;
  const std::vector<int64_t>& allowed = *selector.rules.databases;
  std::vector<int> positions;
  if (command.spec->find_databases != nullptr) command.spec->find_databases(args, &positions);
  for (const int at : positions) {
    if (at == commands::kUnnamedKeys) return false;
    // Skip an argument that is not a number, because the handler rejects it.
    int64_t named = 0;
    if (!ParseInt64(args[static_cast<size_t>(at)], &named)) continue;
    if (std::ranges::binary_search(allowed, named)) continue;
    *position = at;
    return false;
  }
  return std::ranges::binary_search(allowed, db) || !UsesSelectedDatabase(command);
}

DeniedKind AclPermissions::CheckSelector(const Selector& selector, const commands::Command& command,
                                         commands::Args args, int64_t db, KeyCache& keys,
                                         int* position) {
  if (!AllowsDatabases(selector, command, args, db, position)) return DeniedKind::kDatabase;
  if (!AllowsCommand(selector, command, args)) return DeniedKind::kCommand;
  const bool names_keys =
      (command.spec->key_flags & commands::kKeyNotKey) == 0;  // Shard channels are not keys.
  if (!selector.rules.all_keys && names_keys) {
    for (const commands::KeyUse& use : keys.Of(command, args)) {
      if (AllowsKey(selector, args[static_cast<size_t>(use.position)], use.flags)) continue;
      *position = use.position;
      return DeniedKind::kKey;
    }
  }
  const commands::ChannelRange& channels = command.spec->channels;
  if (channels.first == 0 || selector.rules.all_channels) return DeniedKind::kNothing;
  const int argc = static_cast<int>(args.size());
  const int last = channels.last < 0 ? argc + channels.last : channels.last;
  for (int i = channels.first; i <= last && i < argc; ++i) {
    if (AllowsChannel(selector, args[static_cast<size_t>(i)], channels.are_patterns)) continue;
    *position = i;
    return DeniedKind::kChannel;
  }
  return DeniedKind::kNothing;
}

Denied AclPermissions::Check(const commands::Command& command, commands::Args args,
                             int64_t db) const {
  if (unrestricted_) return {};
  if (const auto inner = commands::FindInnerCall(command, args)) {
    const Denied denied = Check(command, args.first(commands::kOnceArgs), db);
    return denied ? denied : Check(inner->command, inner->args, db);
  }
  KeyCache keys;
  DeniedKind reason = DeniedKind::kDatabase;
  int refused = 0;
  for (const Selector& selector : selectors_) {
    int position = 0;
    const DeniedKind kind = CheckSelector(selector, command, args, db, keys, &position);
    if (kind == DeniedKind::kNothing) return {};
    if (kind > reason || (kind == reason && position > refused)) {
      reason = kind;
      refused = position;
    }
  }
  return {
      .kind = reason,
      .object = refused == 0 ? command.full_name : std::string(args[static_cast<size_t>(refused)])};
}

bool AclPermissions::AllowsKey(std::string_view key, uint16_t key_flags) const {
  return std::any_of(selectors_.begin(), selectors_.end(),
                     [&](const Selector& selector) { return AllowsKey(selector, key, key_flags); });
}

bool AclPermissions::AllowsChannel(std::string_view channel, bool is_pattern) const {
  return std::any_of(selectors_.begin(), selectors_.end(), [&](const Selector& selector) {
    return AllowsChannel(selector, channel, is_pattern);
  });
}

std::string AclPermissions::CheckOptions(const commands::Command& command, commands::Args args,
                                         int64_t db) const {
  if (const auto inner = commands::FindInnerCall(command, args))
    return CheckOptions(inner->command, inner->args, db);
  const std::string any_key[] = {""};
  // A logged FT.CREATE or FT.DROPINDEX runs without a user, so it cannot check the prefixes.
  if (command.spec->group == commands::Group::kSearch && command.Is(commands::kWrite) &&
      !AllowsPrefixes(command, args, /*db=*/0, any_key, commands::kKeyAccess)) {
    return "NOPERM Changing an index in a transaction, a script or ONCE needs access to all keys";
  }
  const std::string_view option = commands::OptionThatReadsAnyKey(command, args);
  if (option.empty()) return {};
  if (AllowsPrefixes(command, args, db, any_key, commands::kKeyAccess)) return {};
  return "ERR " + std::string(option) + " option of SORT" + std::string(kOptionDenied);
}

bool AclPermissions::AllowsPrefixes(const commands::Command& command, commands::Args args,
                                    int64_t db, std::span<const std::string> prefixes,
                                    uint16_t key_flags) const {
  const uint8_t access = AccessFor(key_flags);
  KeyCache keys;
  int position = 0;
  return std::ranges::any_of(selectors_, [&](const Selector& selector) {
    const auto allowed = [&](const std::string& prefix) {
      return std::ranges::any_of(selector.rules.keys, [&](const AclKeyPattern& key) {
        return (key.access & access) == access && GlobMatchesPrefix(key.pattern, prefix);
      });
    };
    return (selector.rules.all_keys || std::ranges::all_of(prefixes, allowed)) &&
           CheckSelector(selector, command, args, db, keys, &position) == DeniedKind::kNothing;
  });
}

// --- ACL LOG ---

namespace {

constexpr int64_t kSimilarMs = 60'000;
constexpr size_t kComparedEntries = 10;
// ACL LOG truncates keys and user names to this length.
constexpr size_t kObjectBytesMax = 1024;

bool Similar(const AclLogEntry& a, const AclLogEntry& b) {
  return a.denied.kind == b.denied.kind && a.context == b.context &&
         std::abs(a.unix_ms - b.unix_ms) <= kSimilarMs && a.denied.object == b.denied.object &&
         a.user == b.user;
}

}  // namespace

void AclLog::Add(AclLogEntry entry) {
  // resize would keep the memory.
  entry.denied.object = entry.denied.object.substr(0, kObjectBytesMax);
  entry.user = entry.user.substr(0, kObjectBytesMax);
  MutexLock lock(mu_);
  ++totals_[entry.denied.kind];
  const auto end =
      entries_.begin() + static_cast<std::ptrdiff_t>(std::min(kComparedEntries, entries_.size()));
  const auto similar = std::find_if(entries_.begin(), end,
                                    [&](const AclLogEntry& old) { return Similar(old, entry); });
  if (similar != end) {
    entry.count += similar->count;
    entry.id = similar->id;
    entry.created_unix_ms = similar->created_unix_ms;
    entries_.erase(similar);
  } else {
    entry.id = next_id_++;
    entry.created_unix_ms = entry.unix_ms;
  }
  entries_.push_front(std::move(entry));
  while (entries_.size() > length_max_) entries_.pop_back();
}

std::vector<AclLogEntry> AclLog::Newest(size_t count_max) const {
  MutexLock lock(mu_);
  const size_t count = std::min(count_max, entries_.size());
  return {entries_.begin(), entries_.begin() + static_cast<std::ptrdiff_t>(count)};
}

void AclLog::Reset() {
  MutexLock lock(mu_);
  entries_.clear();
}

uint64_t AclLog::Total(DeniedKind kind) const {
  MutexLock lock(mu_);
  const auto found = totals_.find(kind);
  return found == totals_.end() ? 0 : found->second;
}

void AclLog::AddStats(metrics::Report& out) const {
  const metrics::Rows rows(out, metrics::kInfoStats);
  if (!rows) return;
  rows.Resettable("acl_access_denied_auth", Total(DeniedKind::kAuth));
  rows.Resettable("acl_access_denied_cmd", Total(DeniedKind::kCommand));
  rows.Resettable("acl_access_denied_key", Total(DeniedKind::kKey));
  rows.Resettable("acl_access_denied_channel", Total(DeniedKind::kChannel));
  rows.Resettable("acl_access_denied_tls_cert", Total(DeniedKind::kCertificate));
  rows.Resettable("acl_access_denied_db", Total(DeniedKind::kDatabase));
}

void AclLog::SetMaxLength(size_t length) {
  MutexLock lock(mu_);
  length_max_ = length;
}

}  // namespace kiwi::acl
