#include "acl/users.h"

#include <spdlog/fmt/fmt.h>

#include <utility>

#include "base/hash.h"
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

uint64_t DigestOf(const std::string* text) { return text == nullptr ? 0 : Checksum64(*text); }

// Compares in constant time, so that timing does not reveal where the hashes differ.
bool SameHash(std::string_view a, std::string_view b) {
  if (a.size() != b.size()) return false;
  unsigned char difference = 0;
  for (size_t i = 0; i < a.size(); ++i) difference |= static_cast<unsigned char>(a[i] ^ b[i]);
  return difference == 0;
}

std::vector<std::string> SelectorRules(const AclUser& user, size_t index, AclForm form) {
  const AclSelectorRules& selector = user.rules.selectors[index];
  std::vector<std::string> rules = KeyPatternRules(selector, form);
  if (!selector.all_channels) rules.emplace_back("resetchannels");
  for (std::string& rule : ChannelPatternRules(selector)) rules.push_back(std::move(rule));
  if (selector.databases) rules.push_back(DatabaseRule(selector));
  for (std::string& rule : CommandRules(selector)) rules.push_back(std::move(rule));
  return rules;
}

}  // namespace

bool AclUser::Accepts(std::string_view password_hash) const {
  bool right = rules.nopass;
  for (const std::string& hash : rules.passwords) right |= SameHash(hash, password_hash);
  return rules.on && right;
}

std::string AclUser::Describe(AclForm form) const {
  std::string text = rules.on ? "on" : "off";
  if (rules.nopass) text += " nopass";
  text += rules.skips_sanitize ? " skip-sanitize-payload" : " sanitize-payload";
  for (const std::string& hash : rules.passwords) text += " #" + hash;
  for (size_t i = 0; i < rules.selectors.size(); ++i) {
    std::vector<std::string> words = SelectorRules(*this, i, form);
    for (std::string& word : words) {
      // Readers split a selector with SplitArgs, and end it at the first word that ends with ')'.
      const bool misread = i == 0 ? HasBlanks(word) : NeedsQuotes(word) || word.ends_with(')');
      if (misread && form == AclForm::kSaved) word = QuoteRule(word);
    }
    const std::string part = fmt::to_string(fmt::join(words, " "));
    text += i == 0 ? " " + part : " (" + part + ")";
  }
  return text;
}

AclUserRef UserInRecords(const keyspace::Records& records, std::string_view name) {
  const keyspace::Records::Text text = records.Find(RecordOf(name));
  if (text != nullptr) return std::make_shared<AclUser>(name, 0, RulesOf(name, *text));
  return name == kDefaultUser ? std::make_shared<AclUser>(name, 0, OpenUser()) : nullptr;
}

uint64_t UserDigest(const keyspace::Records& records, std::string_view name) {
  return DigestOf(records.Find(RecordOf(name)).get());
}

AclUsers::AclUsers() {
  MutexLock lock(mu_);
  users_ = Load({});
}

void AclUsers::Follow(keyspace::Records* records) {
  records_ = records;
  records->AddListener(this);
  OnRecordsReplaced();
}

// --- look-ups ---

AclUserRef AclUsers::Find(std::string_view name) const {
  MutexLock lock(mu_);
  const Map& users = presumed_.empty() ? users_ : presumed_;
  const auto it = users.find(name);
  if (it == users.end()) return nullptr;
  // A password in the cluster's record wins over one in the configuration.
  const AclUser& user = *it->second;
  if (!held_default_ || name != kDefaultUser || !user.open()) return it->second;
  AclUserRules held = *held_default_;
  // The cluster's permissions apply as soon as it has a record of this user.
  if (user.digest != 0) held.selectors = user.rules.selectors;
  return std::make_shared<AclUser>(name, user.life, std::move(held), user.digest);
}

std::vector<AclUserRef> AclUsers::All() const {
  const AclUserRef default_user = Default();
  MutexLock lock(mu_);
  std::vector<AclUserRef> all;
  all.reserve(users_.size());
  // ACL SAVE and CONFIG REWRITE must not drop a password that only this node demands.
  for (const auto& [name, user] : users_) {
    all.push_back(held_default_ && name == kDefaultUser ? default_user : user);
  }
  return all;
}

AclUserRef AclUsers::Authenticate(std::string_view name, std::string_view password) const {
  AclUserRef user = Find(name);
  return user != nullptr && user->Accepts(HashPassword(password)) ? user : nullptr;
}

bool AclUsers::Exists(const AclUser& user) const {
  const AclUserRef present = Find(user.name);
  return present != nullptr && present->life == user.life;
}

// --- the configured default user, until the cluster's is known ---

bool AclUsers::RecordsAreOpen() const {
  MutexLock lock(mu_);
  return users_.find(kDefaultUser)->second->open();
}

void AclUsers::HoldDefault(const AclUserRules& rules) {
  MutexLock lock(mu_);
  held_default_ = rules;
  Touch();
}

void AclUsers::ReleaseDefault() {
  MutexLock lock(mu_);
  held_default_.reset();
  Touch();
}

// --- the users of a node that has not caught up ---

void AclUsers::Presume(const keyspace::Records& newest) {
  MutexLock lock(mu_);
  presumed_ = Load(newest);
  caught_up_ = false;
  Touch();
}

void AclUsers::NoteCaughtUp() {
  if (caught_up()) return;
  MutexLock lock(mu_);
  presumed_.clear();
  Touch();
  caught_up_ = true;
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
  if (record == kDeletedUsersRecord && text != nullptr) {
    MutexLock lock(mu_);
    deletions_ = *text;
  }
  if (!record.starts_with(kUserRecords)) return;
  const std::string_view name = record.substr(kUserRecords.size());
  AclUserRef before;
  AclUserRef now;
  {
    MutexLock lock(mu_);
    const auto it = users_.find(name);
    if (it != users_.end()) before = it->second;
    if (text != nullptr) {
      now = Make(name, text);
      users_.insert_or_assign(std::string(name), now);
    } else if (before != nullptr) {
      users_.erase(it);
    }
    Touch();
  }
  TellChange(before, now);
}

void AclUsers::OnRecordsReplaced() {
  std::vector<std::pair<AclUserRef, AclUserRef>> changes;
  {
    MutexLock lock(mu_);
    const Map old = users_;
    // A snapshot does not tell which users were deleted and created again, so any of them may be new.
    const keyspace::Records::Text text = records_->Find(kDeletedUsersRecord);
    const std::string deletions = text == nullptr ? std::string() : *text;
    if (std::exchange(deletions_, deletions) != deletions) {
      std::erase_if(users_, [](const auto& user) { return user.first != kDefaultUser; });
    }
    users_ = Load(*records_);
    for (const auto& [name, before] : old) {
      const auto it = users_.find(name);
      const bool survives = it != users_.end() && it->second->life == before->life;
      changes.emplace_back(before, survives ? it->second : nullptr);
    }
    Touch();
  }
  for (const auto& [before, now] : changes) TellChange(before, now);
}

void AclUsers::TellChange(const AclUserRef& before, const AclUserRef& now) const {
  if (on_changed_ && before != nullptr) on_changed_(*before, now.get());
}

AclUsers::Map AclUsers::Load(const keyspace::Records& records) {
  std::vector<std::pair<std::string_view, const std::string*>> texts = {{kDefaultUser, nullptr}};
  records.ForEach(kUserRecords, [&](std::string_view record, const keyspace::Records::Text& text) {
    texts.emplace_back(record.substr(kUserRecords.size()), text.get());
  });
  Map users;
  for (const auto& [name, text] : texts)
    users.insert_or_assign(std::string(name), Make(name, text));
  return users;
}

// Only the default user can lack a record, and is open then.
AclUserRef AclUsers::Make(std::string_view name, const std::string* text) {
  const auto it = users_.find(name);
  return std::make_shared<AclUser>(name, it == users_.end() ? next_life_++ : it->second->life,
                                   text == nullptr ? OpenUser() : RulesOf(name, *text),
                                   DigestOf(text));
}

}  // namespace kiwi::acl
