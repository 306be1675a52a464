#include "ctl/import/user_copier.h"

#include <algorithm>
#include <iterator>
#include <set>
#include <sstream>
#include <utility>

#include "ctl/import/feed.h"
#include "ctl/output.h"

namespace kiwi::ctl {
namespace {

constexpr char kDefaultUser[] = "default";

using UserRules = std::vector<std::string>;

// Each line of ACL LIST reads "user NAME RULE...". ACL SETUSER joins the words of a selector again.
std::map<std::string, UserRules> ParseUsers(const Value& list) {
  std::map<std::string, UserRules> users;
  for (const Value& line : list.items) {
    std::istringstream words(line.text);
    std::string word;
    std::string name;
    if (!(words >> word >> name)) continue;
    UserRules& rules = users[name];
    while (words >> word) rules.push_back(word);
  }
  return users;
}

bool HasRule(const UserRules& rules, std::string_view rule) {
  return std::ranges::find(rules, rule) != rules.end();
}

bool NeedsNoPassword(const UserRules& rules) {
  return HasRule(rules, "on") && HasRule(rules, "nopass");
}

bool MayDoEverything(const UserRules& rules) {
  const auto restricts = [](const std::string& rule) {
    return rule.starts_with('-') || rule.starts_with("db=") || rule == "resetdbs";
  };
  return HasRule(rules, "on") && HasRule(rules, "~*") && HasRule(rules, "+@all") &&
         std::ranges::none_of(rules, restricts);
}

// Removes the rules that name a command or a category which Kiwi does not have. Such rules have no
// effect. A rule may be the first or the last word of a selector.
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
    report->Warn("ACL rules for " + name + " are left out, because Kiwi does not have that");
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
  before_ = ParseUsers(ours[0]);
  login_ = ours[1].text;
  enabled_ = true;
  return {};
}

void UserCopier::Refresh() {
  if (!enabled_) return;
  const Result<Value> list = source_->Ask(0, {"ACL", "LIST"});
  if (list.ok() && list->list) wanted_ = ParseUsers(*list);
}

bool UserCopier::KeepsAccess(const std::string& name, const Rules& rules) const {
  if (name != login_) return true;
  return name == kDefaultUser && !handled_.contains(name) && MayDoEverything(rules) &&
         HasRule(rules, "nopass") == options_.default_password.empty();
}

bool UserCopier::HadPassword(const std::string& name) const {
  const auto before = before_.find(name);
  return before != before_.end() && !NeedsNoPassword(before->second);
}

bool UserCopier::IsKept(const std::string& name) const {
  return (name == kDefaultUser || name == login_) && HadPassword(name);
}

bool UserCopier::IsHandled(const std::string& name, const Rules& rules) const {
  const auto handled = handled_.find(name);
  return handled != handled_.end() && handled->second == rules;
}

Status UserCopier::Copy() {
  for (const auto& [name, rules] : wanted_) {
    if (KeepsAccess(name, rules) || IsKept(name)) {
      KIWI_RETURN_IF_ERROR(CopyUser(name, rules));
    } else if (!IsHandled(name, rules)) {
      report_->Warn("the user " + name + " is copied last, because the import itself uses it");
    }
  }
  if (!enabled_) return {};
  for (const std::string& name : std::set(copied_->lines())) {
    if (wanted_.contains(name) || name == login_) continue;
    KIWI_ASSIGN_OR_RETURN(const Value reply, kiwi_->Ask(0, {"ACL", "DELUSER", name}));
    if (reply.error) report_->Miss("the removal of the user " + name, reply.text);
    copied_->Erase(name);
    journal_->AddUser(name, {});
    handled_.erase(name);
    before_.erase(name);
  }
  return {};
}

void UserCopier::ReportLateChanges() {
  const Users old = wanted_;
  Refresh();
  Users changed;
  std::ranges::set_symmetric_difference(old, wanted_, std::inserter(changed, changed.end()));
  for (const auto& [name, rules] : changed) {
    report_->Miss("a change of the user " + name, kLateWrite);
  }
}

Status UserCopier::CopyAll() {
  KIWI_RETURN_IF_ERROR(Copy());
  for (const auto& [name, rules] : before_) {
    if (wanted_.contains(name) || name == login_) continue;
    report_->Warn("Kiwi keeps its user " + name + ", which the source lacks");
  }
  const auto own = wanted_.find(login_);
  return own == wanted_.end() ? Status() : CopyUser(own->first, own->second);
}

bool UserCopier::YieldsToKiwi(const std::string& name, const Rules& rules) {
  // `default` ignores the journal, which may be older than the cluster and would leave it without a password.
  if (name == kDefaultUser) {
    if (!NeedsNoPassword(rules) || MayDoEverything(before_[name])) return false;
    report_->Warn("Kiwi keeps its restricted user default, because the source's has no password");
    return true;
  }
  if (options_.replace || !journal_->HadUser(name, rules)) return false;
  report_->Warn("an earlier import has copied the user " + name +
                ", so Kiwi keeps what it has now (see --replace)");
  return true;
}

Status UserCopier::CopyUser(const std::string& name, const Rules& rules) {
  if (IsHandled(name, rules)) return {};
  const bool logs_in_anew = name == login_ && KeepsAccess(name, rules);
  handled_.insert_or_assign(name, rules);
  if (IsKept(name)) {
    PrintNote("Kiwi keeps its user " + name + " and its password");
    return {};
  }
  if (YieldsToKiwi(name, rules)) return {};
  if (HadPassword(name) && NeedsNoPassword(rules)) {
    report_->Miss("the user " + name, "Kiwi keeps its own, because the source's has no password");
    return {};
  }
  if (NeedsNoPassword(rules) && HadPassword(kDefaultUser)) {
    report_->Warn("the user " + name + " needs no password, as in the source");
  }
  KIWI_RETURN_IF_ERROR(SetUser(name, rules));
  if (name == kDefaultUser && !NeedsNoPassword(rules)) {
    PrintNote("Kiwi now demands the passwords of the source");
    if (logs_in_anew) kiwi_->SetPassword(options_.default_password);
  }
  return {};
}

Status UserCopier::SetUser(const std::string& name, const Rules& rules) {
  Rules all = rules;
  if (options_.channels_are_open) all.emplace_back("allchannels");
  KIWI_ASSIGN_OR_RETURN(Command command, WithoutUnknownCommands(kiwi_, std::move(all), report_));
  command.insert(command.begin(), {"ACL", "SETUSER", name, "reset"});
  KIWI_ASSIGN_OR_RETURN(const Value reply, kiwi_->Ask(0, command));
  if (reply.error) {
    report_->Miss("the user " + name, reply.text);
    return {};
  }
  copied_->Add(name);
  journal_->AddUser(name, rules);
  return {};
}

}  // namespace kiwi::ctl
