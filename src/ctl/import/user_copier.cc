#include "ctl/import/user_copier.h"

#include <spdlog/fmt/fmt.h>
#include <spdlog/fmt/ranges.h>

#include <algorithm>
#include <iterator>
#include <optional>
#include <sstream>
#include <string_view>
#include <utility>

#include "base/text.h"
#include "commands/acl/permissions.h"
#include "commands/acl/rules.h"
#include "ctl/import/feed.h"
#include "ctl/output.h"

namespace kiwi::ctl {
namespace {

constexpr char kDefaultUser[] = "default";

using UserRules = std::vector<std::string>;

// Returns each user's rules from a reply to ACL LIST, whose lines read "user NAME RULE...".
// Splitting a selector into words is harmless, because ACL SETUSER joins them again.
std::map<std::string, UserRules> ParseUsers(const Value& list) {
  std::map<std::string, UserRules> users;
  for (const Value& line : list.items) {
    std::istringstream words(line.text);
    std::string word;
    std::string name;
    if (!(words >> word >> name)) continue;
    UserRules& rules = users[name];
    while (words >> word) {
      // Convert command rules to lower case, because Redis before 7.2 lists subcommands as they
      // were typed.
      const char sign = word[word.starts_with('(') ? 1 : 0];
      rules.push_back(sign == '+' || sign == '-' ? AsciiLower(word) : word);
    }
  }
  return users;
}

bool Restricts(const std::string& rule) {
  return rule.starts_with('-') || rule.starts_with("db=") || rule == "resetdbs";
}

bool HasRule(const UserRules& rules, std::string_view rule) {
  return std::ranges::find(rules, rule) != rules.end();
}

bool NeedsNoPassword(const UserRules& rules) {
  return HasRule(rules, "on") && HasRule(rules, "nopass");
}

bool MayDoEverything(const UserRules& rules) {
  return HasRule(rules, "on") && HasRule(rules, "~*") && HasRule(rules, "+@all") &&
         std::ranges::none_of(rules, Restricts);
}

bool IsUnrestricted(const UserRules& rules) {
  return MayDoEverything(rules) && !HasRule(rules, "resetchannels");
}

// Such is the default user of a new server, whom no change can give more.
bool IsOpenToAll(const UserRules& rules) { return IsUnrestricted(rules) && NeedsNoPassword(rules); }

std::optional<acl::AclUserRules> ParseUserRules(const UserRules& words) {
  const std::vector<std::string_view> views(words.begin(), words.end());
  std::vector<std::string> rules;
  if (acl::JoinSelectors(views, &rules) != nullptr) return std::nullopt;
  acl::AclUserRules user;
  for (const std::string& rule : rules) {
    if (acl::ApplyAclRule(rule, {.check_names = false}, &user) != acl::AclError::kNone)
      return std::nullopt;
  }
  return user;
}

bool MayGainRights(const UserRules& before, const UserRules& after) {
  if (IsOpenToAll(before)) return false;
  const std::optional<acl::AclUserRules> from = ParseUserRules(before);
  const std::optional<acl::AclUserRules> to = ParseUserRules(after);
  return !from || !to || (to->on && !from->on) ||
         !acl::AclPermissions(*from).Includes(acl::AclPermissions(*to));
}

std::string DescribeRights(UserRules rules) {
  std::erase_if(rules, [](const std::string& rule) { return rule.starts_with('#'); });
  return fmt::to_string(fmt::join(rules, " "));
}

// Removes the ACL rules that name a command or category unknown to Kiwi, where they would have no
// effect. A rule that is the first or last word of a selector also carries the selector's
// parenthesis.
Result<UserRules> WithoutUnknownCommands(Queryable* kiwi, UserRules rules, ImportReport* report) {
  KIWI_ASSIGN_OR_RETURN(const Value categories, kiwi->Ask(0, {"ACL", "CAT"}));
  for (std::string& rule : rules) {
    const size_t begin = rule.starts_with('(') ? 1 : 0;
    if (rule[begin] != '+' && rule[begin] != '-') continue;
    const size_t end = rule.size() - (rule.ends_with(')') ? 1 : 0);
    const std::string name = rule.substr(begin + 1, end - begin - 1);
    bool known =
        name == "@all" || std::ranges::any_of(categories.items, [&](const Value& category) {
          return "@" + category.text == name;
        });
    if (!name.starts_with('@')) {
      const std::string command = name.substr(0, name.find('|'));
      KIWI_ASSIGN_OR_RETURN(const Value info, kiwi->Ask(0, {"COMMAND", "INFO", command, name}));
      if (info.items.size() != 2) continue;
      // A command without subcommands takes any first argument, as in "+select|0".
      const std::vector<Value>& row = info.items[0].items;
      known = info.items[1].list || (!row.empty() && row.back().items.empty());
    }
    if (known || categories.error) continue;
    report->Warn("ACL rules for " + name +
                 " are left out, because Kiwi has no such command or category");
    rule.erase(begin, end - begin);
  }
  std::erase(rules, "");
  return rules;
}

}  // namespace

Status UserCopier::Check() {
  KIWI_ASSIGN_OR_RETURN(const Value theirs, source_->Ask(0, {"ACL", "LIST"}));
  if (IsError(theirs, {"NOPERM"})) {
    report_->Miss("the users (see --skip-users)", theirs.text);
    return {};
  }
  if (!theirs.list) {
    report_->Warn("no users are copied, because the source refuses ACL LIST: " + theirs.text);
    return {};
  }
  KIWI_ASSIGN_OR_RETURN(const Replies ours, kiwi_->AskAll(0, {{"ACL", "LIST"}, {"ACL", "WHOAMI"}}));
  for (const Value& reply : ours) {
    if (reply.error) return report_->Refuse("the users (see --skip-users)", reply.text);
  }
  wanted_ = ParseUsers(theirs);
  login_ = ours[1].text;
  enabled_ = true;
  own_ = ParseUsers(ours[0]);
  for (const auto& [name, rules] : own_) {
    const auto other = wanted_.find(name);
    if (other == wanted_.end()) {
      report_->Warn("Kiwi keeps its user " + name + ", which the source lacks");
    } else if (!IsOpenToAll(rules) && other->second != rules &&
               WhyKeepOwn(name, rules, other->second) == Keep::kNo) {
      report_->Plan("users",
                    fmt::format("Kiwi's user {} gets the source's passwords and rights: {}", name,
                                DescribeRights(other->second)));
    }
  }
  for (const auto& [name, rules] : wanted_) {
    const bool kept = own_.contains(name) && WhyKeepOwn(name, own_.at(name), rules) != Keep::kNo;
    if (!kept && RefusesToWiden(name, rules)) handled_[name] = rules;
  }
  return handled_.empty() ? Status() : report_->StopUnlessKeepGoing();
}

Status UserCopier::Refresh() {
  if (!enabled_) return {};
  KIWI_ASSIGN_OR_RETURN(const Value list, source_->Ask(0, {"ACL", "LIST"}));
  if (!list.list) return {StatusCode::kInvalidArgument, "ACL LIST was refused: " + list.text};
  wanted_ = ParseUsers(list);
  return {};
}

bool UserCopier::KeepsAccess(const std::string& name, const Rules& rules) const {
  if (name != login_) return true;
  return name == kDefaultUser && !handled_.contains(name) && MayDoEverything(rules) &&
         HasRule(rules, "nopass") == options_.default_password.empty();
}

Result<UserCopier::Users> UserCopier::ListKiwi() {
  KIWI_ASSIGN_OR_RETURN(const Value list, kiwi_->Ask(0, {"ACL", "LIST"}));
  if (list.list) return ParseUsers(list);
  return Status(StatusCode::kInvalidArgument, "Kiwi refuses ACL LIST: " + list.text);
}

Status UserCopier::Copy() {
  if (!enabled_) return {};
  for (const auto& [name, rules] : wanted_) {
    if (KeepsAccess(name, rules)) KIWI_RETURN_IF_ERROR(CopyUser(name, rules));
  }
  for (const auto& [name, rules] : Users(handled_)) {
    if (wanted_.contains(name)) continue;
    handled_.erase(name);
    if (written_.erase(name) == 0) continue;
    KIWI_ASSIGN_OR_RETURN(const Value reply, kiwi_->Ask(0, {"ACL", "DELUSER", name}));
    if (reply.error) report_->Miss("the removal of the user " + name, reply.text);
  }
  return {};
}

Status UserCopier::CopyAll() {
  KIWI_RETURN_IF_ERROR(Copy());
  const auto own = wanted_.find(login_);
  return enabled_ && own != wanted_.end() ? CopyUser(own->first, own->second) : Status();
}

Status UserCopier::ReportLateChanges() {
  const Users old = wanted_;
  KIWI_RETURN_IF_ERROR(Refresh());
  Users changed;
  std::ranges::set_symmetric_difference(old, wanted_, std::inserter(changed, changed.end()));
  for (const auto& [name, rules] : changed) {
    report_->Miss("a change of the user " + name, kLateWrite);
  }
  return {};
}

UserCopier::Keep UserCopier::WhyKeepOwn(const std::string& name, const Rules& own,
                                        const Rules& theirs) const {
  const bool is_protected = !NeedsNoPassword(own);
  if (is_protected && (name == kDefaultUser || name == login_)) return Keep::kLogin;
  if (!NeedsNoPassword(theirs)) return Keep::kNo;
  if (name == kDefaultUser && !IsUnrestricted(own)) return Keep::kRestrictedDefault;
  return is_protected ? Keep::kPassword : Keep::kNo;
}

bool UserCopier::KeepsOwn(const std::string& name, const Rules& own, const Rules& theirs) {
  const Keep why = WhyKeepOwn(name, own, theirs);
  if (why == Keep::kLogin) {
    report_->Warn("Kiwi keeps its user " + name +
                  " and its password; compare it with the source's in ACL LIST");
  } else if (why == Keep::kRestrictedDefault) {
    report_->Warn("Kiwi keeps its restricted user default, because the source's has no password");
  } else if (why == Keep::kPassword) {
    report_->Miss("the user " + name, "Kiwi keeps its own, because the source's has no password");
  }
  return why != Keep::kNo;
}

UserCopier::Rules UserCopier::WithChannels(Rules rules) const {
  rules.insert(rules.begin(), options_.channels_are_open ? "allchannels" : "resetchannels");
  return rules;
}

bool UserCopier::RefusesToWiden(const std::string& name, const Rules& theirs) {
  if (options_.may_widen) return false;
  const auto own = own_.find(name);
  if (own == own_.end() || own->second == theirs ||
      !MayGainRights(own->second, WithChannels(theirs)))
    return false;
  report_->Miss(
      "the user " + name,
      fmt::format(
          "its rights in Kiwi would widen from '{}' to '{}'; see --widen-users and --skip-users",
          DescribeRights(own->second), DescribeRights(theirs)));
  return true;
}

Status UserCopier::CopyUser(const std::string& name, const Rules& rules) {
  if (handled_.contains(name) && handled_[name] == rules) return {};
  const bool keeps_access = KeepsAccess(name, rules);
  handled_[name] = rules;
  // List the users now, because an import can run for days while the operator changes them.
  KIWI_ASSIGN_OR_RETURN(Users in_kiwi, ListKiwi());
  const bool is_written = written_.contains(name) && written_[name] == in_kiwi[name];
  if (!is_written && !in_kiwi[name].empty()) {
    own_[name] = in_kiwi[name];
    if (KeepsOwn(name, in_kiwi[name], rules)) return {};
  }
  if (RefusesToWiden(name, rules)) return {};
  if (name != kDefaultUser && NeedsNoPassword(rules) && !NeedsNoPassword(in_kiwi[kDefaultUser])) {
    report_->Warn("the user " + name + " needs no password, as in the source");
  }
  KIWI_ASSIGN_OR_RETURN(Command command,
                        WithoutUnknownCommands(kiwi_, WithChannels(rules), report_));
  command.insert(command.begin(), {"ACL", "SETUSER", name, "reset"});
  KIWI_ASSIGN_OR_RETURN(const Value reply, kiwi_->Ask(0, command));
  if (reply.error) {
    report_->Miss("the user " + name, reply.text);
    return {};
  }
  if (name == kDefaultUser && !NeedsNoPassword(rules)) {
    PrintNote("Kiwi now requires the passwords of the source");
    if (name == login_ && keeps_access) kiwi_->SetPassword(options_.default_password);
  }
  if (!keeps_access) return {};
  KIWI_ASSIGN_OR_RETURN(in_kiwi, ListKiwi());
  written_[name] = in_kiwi[name];
  return {};
}

}  // namespace kiwi::ctl
