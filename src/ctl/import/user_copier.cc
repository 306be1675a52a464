#include "ctl/import/user_copier.h"

#include <algorithm>
#include <cstring>
#include <iterator>
#include <set>
#include <sstream>
#include <utility>

#include "base/hash.h"
#include "base/text.h"
#include "ctl/import/feed.h"
#include "ctl/output.h"

namespace kiwi::ctl {
namespace {

constexpr char kDefaultUser[] = "default";
constexpr char kSharedUser[] =
    "an import from another source has copied this user too; change it in Kiwi, or see "
    "--skip-users";
constexpr char kPendingPrefix[] = "  pending ";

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

// Returns the "NAME HASH" prefix of the state file line that records this version of the user.
std::string UserVersion(const std::string& name, const UserRules& rules) {
  uint64_t hash = 0;
  for (const std::string& rule : rules) hash = Hash64(rule, hash);
  return name + " " + std::to_string(hash) + " ";
}

bool Grants(const std::string& rule) {
  return rule == "on" || rule == "nopass" || rule.find_first_of("#+~%&(") == 0;
}

bool Restricts(const std::string& rule) {
  return rule.starts_with('-') || rule.starts_with("db=") || rule == "resetdbs";
}

std::string RuleLine(const std::string& name, const std::string& rule) {
  return " " + name + (Restricts(rule) ? " -" : " +") + std::to_string(Checksum64(rule));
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
  before_ = listed_ = ParseUsers(ours[0]);
  login_ = ours[1].text;
  enabled_ = true;
  for (const auto& [name, rules] : wanted_) {
    if (before_.contains(name) || Recorded(name + " ").empty()) continue;
    report_->Warn("the source has the user " + name +
                  ", which was deleted in Kiwi; --replace or an empty Kiwi brings it back");
  }
  return {};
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

std::string UserCopier::PendingLine(const std::string& name) const {
  return kPendingPrefix + name + " (" + options_.source_name + ")";
}

// Reads Kiwi's users again. An import can run for days, so the operator may have changed them
// meanwhile.
Status UserCopier::ListKiwi() {
  KIWI_ASSIGN_OR_RETURN(const Value list, kiwi_->Ask(0, {"ACL", "LIST"}));
  if (!list.list) return {StatusCode::kInvalidArgument, "Kiwi refuses ACL LIST: " + list.text};
  Users now = ParseUsers(list);
  for (const auto& [name, rules] : now) {
    const auto is_foreign_password = [&](const std::string& rule) {
      return rule.starts_with('#') && !HasRule(handled_[name], rule);
    };
    const bool is_own = written_.contains(name) && std::ranges::none_of(rules, is_foreign_password);
    if (is_own || listed_[name] == rules) continue;
    before_[name] = rules;
    if (IsKept(name)) handled_.erase(name);
  }
  listed_ = std::move(now);
  written_.clear();
  return {};
}

Status UserCopier::Copy() {
  if (!enabled_ || wanted_ == copied_) return {};
  KIWI_RETURN_IF_ERROR(ListKiwi());
  for (const auto& [name, rules] : wanted_) {
    if (IsHandled(name, rules)) continue;
    ForgetOutdated(name, rules);
    if (name == kDefaultUser || name == login_)
      KIWI_RETURN_IF_ERROR(RecordUnknownRules(name, rules));
    if (KeepsAccess(name, rules) || IsKept(name)) {
      KIWI_RETURN_IF_ERROR(CopyUser(name, rules));
    } else {
      record_.Add(PendingLine(name));
      report_->Warn("the user " + name + " is copied last, because the import itself uses it");
    }
  }
  for (const std::string& line : Recorded("")) {
    const std::string name = line.substr(0, line.find(' '));
    if (!IsFromSource(line) || wanted_.contains(name)) continue;
    if (!IsHandled(name, {})) KIWI_RETURN_IF_ERROR(DeleteUser(name));
  }
  copied_ = wanted_;
  return ListKiwi();
}

// After a failure the user stays in record_, so that the next import tries again.
Status UserCopier::DeleteUser(const std::string& name) {
  handled_[name] = {};
  if (name == login_ || (IsShared(name) && before_.contains(name))) {
    report_->Miss("the removal of the user " + name,
                  name == login_ ? "the import logs in as this user" : kSharedUser);
    return {};
  }
  KIWI_ASSIGN_OR_RETURN(const Value reply, kiwi_->Ask(0, {"ACL", "DELUSER", name}));
  if (reply.error) {
    report_->Miss("the removal of the user " + name, reply.text);
    return {};
  }
  for (const std::string& line : Recorded(name + " ")) {
    if (IsFromSource(line)) record_.Erase(line);
  }
  handled_.erase(name);
  before_.erase(name);
  return {};
}

std::vector<std::string> UserCopier::Recorded(const std::string& prefix) const {
  std::vector<std::string> lines;
  std::ranges::copy_if(record_.lines(), std::back_inserter(lines),
                       [&](const std::string& line) { return line.starts_with(prefix); });
  return lines;
}

bool UserCopier::IsFromSource(const std::string& line) const {
  return line.ends_with(" " + options_.source_name);
}

bool UserCopier::IsShared(const std::string& name) const {
  return !overwrites_ &&
         !std::ranges::all_of(Recorded(name + " "),
                              [this](const std::string& line) { return IsFromSource(line); });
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

Status UserCopier::CopyAll() {
  if (!enabled_) return {};
  copied_.clear();
  KIWI_RETURN_IF_ERROR(Copy());
  for (const auto& [name, rules] : before_) {
    if (wanted_.contains(name) || !listed_.contains(name)) continue;
    report_->Warn("Kiwi keeps its user " + name + ", which the source lacks");
  }
  for (const auto& [name, rules] : wanted_) {
    const std::string revoked = IsKept(name) ? FindRevoked(name, rules) : "";
    if (!revoked.empty()) report_->Miss("a change of the user " + name, revoked);
  }
  const auto own = wanted_.find(login_);
  if (own != wanted_.end()) KIWI_RETURN_IF_ERROR(CopyUser(own->first, own->second));
  for (const std::string& line : Recorded(kPendingPrefix)) {
    if (line.ends_with("(" + options_.source_name + ")")) record_.Erase(line);
  }
  return {};
}

StateFile OpenUserRecord(const std::string& cluster_id, ImportReport* report) {
  return {"users-" + cluster_id, report};
}

void ReportPendingUsers(StateFile record, ImportReport* report) {
  for (const std::string& line : std::set(record.lines())) {
    if (!line.starts_with(kPendingPrefix)) continue;
    report->Miss("the user " + line.substr(std::strlen(kPendingPrefix)),
                 "it was not brought up to date; set it with ACL SETUSER");
    record.Erase(line);
  }
}

bool UserCopier::YieldsToKiwi(const std::string& name, const Rules& rules) {
  // Ignore the state file when deciding whether to copy `default`. If the file predates the
  // cluster, trusting it would leave `default` without a password.
  if (name == kDefaultUser) {
    if (!NeedsNoPassword(rules) || IsUnrestricted(before_[name])) return false;
    const bool is_new = rules != before_[name] && Recorded(UserVersion(name, rules)).empty();
    if (!FindRevoked(name, rules).empty() || (is_new && !IsUnrestricted(rules))) {
      report_->Miss("the restrictions of the user default",
                    "Kiwi has others; lift them, or see --skip-users");
    }
    report_->Warn("Kiwi keeps its restricted user default, because the source's has no password");
    return true;
  }
  if (overwrites_) return false;
  const std::string version = UserVersion(name, rules);
  if (Recorded(version).empty()) {
    if (!IsShared(name)) return false;
    report_->Miss("this version of the user " + name, kSharedUser);
    return true;
  }
  record_.Add(OwnerLine(name));
  record_.Add(version + options_.source_name);
  report_->Warn("an earlier import has copied the user " + name +
                ", so Kiwi keeps its current version (see --replace)");
  return true;
}

// Describes the permissions that the source has revoked since an import copied this user, and
// records the source's current grants. Used for users that are no longer overwritten in Kiwi (see
// IsKept). The state file holds every grant that the source has ever had, and the copied
// restrictions that it still has, so changes made only in Kiwi are not reported.
std::string UserCopier::FindRevoked(const std::string& name, const Rules& rules) {
  if (Recorded(name + " ").empty()) return {};
  std::string revoked;
  for (const std::string& rule : rules) {
    const std::string line = RuleLine(name, rule);
    if (Grants(rule)) record_.Add(line);
    if (Restricts(rule) && !record_.lines().contains(line) && !HasRule(before_[name], rule))
      revoked += ", " + rule + " is new";
  }
  for (const std::string& rule : before_[name]) {
    if (Grants(rule) && !HasRule(rules, rule) && record_.lines().contains(RuleLine(name, rule)))
      revoked += rule.starts_with('#') ? ", a password is gone" : ", " + rule + " is gone";
  }
  return revoked.empty()
             ? ""
             : revoked.substr(2) + "; make the same change in Kiwi, or see --skip-users";
}

Status UserCopier::CopyUser(const std::string& name, const Rules& rules) {
  if (IsHandled(name, rules)) return {};
  if (name == kDefaultUser || name == login_) KIWI_RETURN_IF_ERROR(ListKiwi());
  const bool logs_in_anew = name == login_ && KeepsAccess(name, rules);
  handled_.insert_or_assign(name, rules);
  if (IsKept(name)) {
    if (const std::string revoked = FindRevoked(name, rules); !revoked.empty()) {
      record_.Add(PendingLine(name));
      report_->Warn("the source has changed the user " + name + ": " + revoked);
    }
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
    PrintNote("Kiwi now requires the passwords of the source");
    if (logs_in_anew) kiwi_->SetPassword(options_.default_password);
  }
  return {};
}

Status UserCopier::SetUser(const std::string& name, const Rules& rules) {
  Rules all = rules;
  if (options_.channels_are_open) all.emplace_back("allchannels");
  KIWI_ASSIGN_OR_RETURN(Command command, WithoutUnknownCommands(kiwi_, std::move(all), report_));
  command.insert(command.begin(), {"ACL", "SETUSER", name, "reset"});
  // Record the user first, so that a later import can revoke it even if this one is killed now.
  const std::string owner = OwnerLine(name);
  const bool was_owner = record_.lines().contains(owner);
  std::vector<std::string> before = {owner};
  for (const std::string& rule : rules) {
    if (Grants(rule)) before.push_back(RuleLine(name, rule));
  }
  record_.AddAll(before);
  KIWI_ASSIGN_OR_RETURN(const Value reply, kiwi_->Ask(0, command));
  if (reply.error) {
    if (!was_owner) record_.Erase(owner);
    report_->Miss("the user " + name, reply.text);
    return {};
  }
  written_.insert(name);
  const std::string added = UserVersion(name, rules) + options_.source_name;
  std::vector<std::string> after = {added};
  for (const std::string& rule : rules) {
    if (Restricts(rule)) after.push_back(RuleLine(name, rule));
  }
  record_.AddAll(after);
  for (const std::string& line : Recorded(name + " ")) {
    if (line != added && line != owner) record_.Erase(line);
  }
  return {};
}

// Records the restrictions that Kiwi cannot express as if they were copied, so that FindRevoked
// does not report them as missing.
Status UserCopier::RecordUnknownRules(const std::string& name, const Rules& rules) {
  if (Recorded(name + " ").empty()) return {};
  KIWI_ASSIGN_OR_RETURN(const Rules known, WithoutUnknownCommands(kiwi_, rules, report_));
  for (const std::string& rule : rules) {
    if (!HasRule(known, rule)) record_.Add(RuleLine(name, rule));
  }
  return {};
}

// Erases from the state file the versions and restrictions of this user that the source no longer
// has, so that they count as new if they reappear.
void UserCopier::ForgetOutdated(const std::string& name, const Rules& rules) {
  for (const std::string& line : Recorded(name + " ")) {
    if (IsFromSource(line) && line != OwnerLine(name) &&
        !line.starts_with(UserVersion(name, rules)))
      record_.Erase(line);
  }
  for (const std::string& line : Recorded(" " + name + " -")) {
    const auto is_it = [&](const std::string& rule) { return RuleLine(name, rule) == line; };
    if (std::ranges::none_of(rules, is_it)) record_.Erase(line);
  }
}

}  // namespace kiwi::ctl
