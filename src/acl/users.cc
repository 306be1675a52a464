#include "acl/users.h"

#include <utility>

#include "base/log.h"

namespace kiwi::acl {
namespace {

std::string RecordOf(std::string_view user) {
  return std::string(kUserRecords) + std::string(user);
}

// A record that cannot be read allows nothing.
AclUserRules RulesOf(std::string_view name, const std::string& text) {
  AclUserRules rules;
  if (const Status status = DecodeUser(text, &rules); !status.ok()) {
    KIWI_LOG(kError, "cannot read an ACL user, disabled the user on this node user={} error=\"{}\"",
             name, status.ToString());
    return {};
  }
  return rules;
}

// Compares all of both, so that the time tells nothing about where they differ.
bool SameHash(std::string_view a, std::string_view b) {
  if (a.size() != b.size()) return false;
  unsigned char difference = 0;
  for (size_t i = 0; i < a.size(); ++i) difference |= static_cast<unsigned char>(a[i] ^ b[i]);
  return difference == 0;
}

}  // namespace

std::string AclUser::Describe() const {
  std::string text = rules.on ? "on" : "off";
  if (rules.nopass) text += " nopass";
  if (rules.sanitize == SanitizePayload::kNo) text += " skip-sanitize-payload";
  if (rules.sanitize == SanitizePayload::kYes) text += " sanitize-payload";
  for (const std::string& hash : rules.passwords) text += " #" + hash;
  for (size_t i = 0; i < rules.selectors.size(); ++i) {
    const AclSelectorRules& selector = rules.selectors[i];
    std::string part = KeyPatternsText(selector);
    if (!part.empty()) part += ' ';
    if (!selector.all_channels) part += "resetchannels ";
    const std::string channels = ChannelPatternsText(selector);
    part += channels + (channels.empty() ? "" : " ") + permissions.DescribeCommands(i);
    text += i == 0 ? " " + part : " (" + part + ")";
  }
  return text;
}

AclUserRef UserInRecords(const keyspace::Records& records, std::string_view name) {
  const keyspace::Records::Text text = records.Find(RecordOf(name));
  if (text != nullptr) return std::make_shared<AclUser>(name, 0, RulesOf(name, *text));
  return name == kDefaultUser ? std::make_shared<AclUser>(name, 0, OpenUser()) : nullptr;
}

AclUsers::AclUsers() {
  MutexLock lock(mu_);
  Put(kDefaultUser, next_life_++, OpenUser());
}

void AclUsers::Follow(keyspace::Records* records) {
  records_ = records;
  records->AddListener(this);
  OnRecordsReplaced();
}

// --- look-ups ---

AclUserRef AclUsers::Find(std::string_view name) const {
  MutexLock lock(mu_);
  const auto it = users_.find(name);
  if (it == users_.end()) return nullptr;
  // A password of the cluster's own counts, even if the configuration has another one.
  const bool held = held_default_ != nullptr && name == kDefaultUser && it->second->open();
  return held ? held_default_ : it->second;
}

std::vector<AclUserRef> AclUsers::All() const {
  MutexLock lock(mu_);
  std::vector<AclUserRef> all;
  for (const auto& [name, user] : users_) all.push_back(user);
  return all;
}

AclUserRef AclUsers::Authenticate(std::string_view name, std::string_view password) const {
  AclUserRef user = Find(name);
  if (user == nullptr || !user->rules.on) return nullptr;
  if (user->rules.nopass) return user;
  const std::string given = HashPassword(password);
  bool right = false;
  for (const std::string& hash : user->rules.passwords) right |= SameHash(hash, given);
  return right ? user : nullptr;
}

bool AclUsers::Exists(const AclUser& user) const {
  const AclUserRef present = Find(user.name);
  return present != nullptr && present->life == user.life;
}

// --- the default user while the cluster's is not known ---

bool AclUsers::RecordsAreOpen() const {
  MutexLock lock(mu_);
  return users_.find(kDefaultUser)->second->open();
}

void AclUsers::HoldDefault(const AclUserRules& rules) {
  MutexLock lock(mu_);
  const uint64_t life = users_.find(kDefaultUser)->second->life;
  held_default_ = std::make_shared<AclUser>(kDefaultUser, life, rules);
  Touch();
}

void AclUsers::ReleaseDefault() {
  MutexLock lock(mu_);
  held_default_ = nullptr;
  Touch();
}

// --- connections that delete their own user ---

AclUsers::Spared::Spared(AclUsers* users, uint64_t client_id) : users_(*users), id_(client_id) {
  MutexLock lock(users_.mu_);
  users_.spared_.insert(id_);
}

AclUsers::Spared::~Spared() {
  MutexLock lock(users_.mu_);
  users_.spared_.erase(users_.spared_.find(id_));
}

bool AclUsers::IsSpared(uint64_t client_id) const {
  MutexLock lock(mu_);
  return spared_.contains(client_id);
}

// --- changes ---

void AclUsers::OnRecordChanged(std::string_view record, const std::string* text) {
  if (!record.starts_with(kUserRecords)) return;
  const std::string_view name = record.substr(kUserRecords.size());
  AclUserRules rules;
  if (text != nullptr) rules = RulesOf(name, *text);
  AclUserRef before;
  AclUserRef now;
  {
    MutexLock lock(mu_);
    const auto it = users_.find(name);
    if (it != users_.end()) before = it->second;
    if (text != nullptr) {
      now = Put(name, before == nullptr ? next_life_++ : before->life, std::move(rules));
    } else if (before != nullptr) {
      users_.erase(it);
    }
    Touch();
  }
  TellChange(before, now);
}

void AclUsers::OnRecordsReplaced() {
  std::map<std::string, AclUserRules, std::less<>> wanted;
  wanted.emplace(kDefaultUser, OpenUser());
  records_->ForEach(kUserRecords,
                    [&](std::string_view record, const keyspace::Records::Text& text) {
                      const auto name = record.substr(kUserRecords.size());
                      wanted.insert_or_assign(std::string(name), RulesOf(name, *text));
                    });
  std::vector<std::pair<AclUserRef, AclUserRef>> changes;
  {
    MutexLock lock(mu_);
    Map old = std::exchange(users_, {});
    for (auto& [name, rules] : wanted) {
      const auto it = old.find(name);
      const AclUserRef before = it == old.end() ? nullptr : it->second;
      changes.emplace_back(
          before, Put(name, before == nullptr ? next_life_++ : before->life, std::move(rules)));
      if (before != nullptr) old.erase(it);
    }
    for (auto& [name, user] : old) changes.emplace_back(std::move(user), nullptr);
    Touch();
  }
  for (const auto& [before, now] : changes) TellChange(before, now);
}

void AclUsers::TellChange(const AclUserRef& before, const AclUserRef& now) const {
  if (on_changed_ && before != nullptr) on_changed_(*before, now.get());
}

AclUserRef AclUsers::Put(std::string_view name, uint64_t life, AclUserRules rules) {
  AclUserRef user = std::make_shared<AclUser>(name, life, std::move(rules));
  users_.insert_or_assign(std::string(name), user);
  return user;
}

}  // namespace kiwi::acl
