#include "commands/acl/users.h"

#include <spdlog/fmt/fmt.h>

#include <utility>

#include "base/hash.h"
#include "base/log.h"
#include "base/numbers.h"
#include "commands/acl/file_record.h"
#include "commands/core/args.h"
#include "commands/core/command.h"
#include "commands/core/feature_level.h"
#include "keyspace/old_rules.h"

namespace kiwi::acl {

using commands::Args;
using resp::ReplyWriter;

namespace {

std::string UserItemName(std::string_view user) {
  return std::string(kUserItems) + std::string(user);
}

Status DecodeUserAt(uint64_t level, std::string_view item, AclUserRules* rules) {
  KIWI_RETURN_IF_ERROR(DecodeUser(item, rules));
  if (!Follows(level, keyspace::old::kAliasesInUsers)) RenameCommands(rules);
  return {};
}

// Decodes a user's metadata item. If it is malformed, logs an error and returns a disabled user
// without permissions.
AclUserRules RulesOf(std::string_view name, const std::string& text,
                     uint64_t level = keyspace::kNewestFeatureLevel) {
  AclUserRules rules;
  if (const Status status = DecodeUserAt(level, text, &rules); !status.ok()) {
    KIWI_LOG(kError, "cannot read an ACL user, disabled the user on this node user={} error=\"{}\"",
             name, status.ToString());
    return {};
  }
  return rules;
}

uint64_t DigestOf(const std::string* text) { return text == nullptr ? 0 : Checksum64(*text); }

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
  for (const std::string& hash : rules.passwords) right |= SameSecret(password_hash, hash);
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
      // Quote words that the ACL file parser would misread. That parser splits a selector with
      // SplitArgs, and takes a trailing ')' as the end of the selector.
      const bool misread = i == 0 ? HasBlanks(word) : NeedsQuotes(word) || word.ends_with(')');
      if (misread && form == AclForm::kSaved) word = QuoteRule(word);
    }
    const std::string part = fmt::to_string(fmt::join(words, " "));
    text += i == 0 ? " " + part : " (" + part + ")";
  }
  if (rules.priority) text += fmt::format(" priority={}", scheduler::PriorityName(*rules.priority));
  if (rules.max_clients != 0) text += fmt::format(" {}={}", kMaxClientsRule, rules.max_clients);
  if (rules.work_limit != 0) text += fmt::format(" {}={}", kWorkLimitRule, rules.work_limit);
  return text;
}

AclUserRef UserInMetadata(const keyspace::Metadata& metadata, std::string_view name) {
  const keyspace::Metadata::Text text = metadata.Find(UserItemName(name));
  if (text != nullptr) return std::make_shared<AclUser>(name, 0, RulesOf(name, *text));
  return name == kDefaultUser ? std::make_shared<AclUser>(name, 0, OpenUser()) : nullptr;
}

uint64_t UserDigest(const keyspace::Metadata& metadata, std::string_view name) {
  return DigestOf(metadata.Find(UserItemName(name)).get());
}

AclUsers::AclUsers() {
  MutexLock lock(mu_);
  users_ = Load({});
}

void AclUsers::Follow(keyspace::Metadata* metadata) {
  metadata_ = metadata;
  metadata->AddListener(this);
  OnMetadataReplaced();
}

// --- lookups ---

AclUserRef AclUsers::Find(std::string_view name) const {
  MutexLock lock(mu_);
  const Map& users = presumed_.empty() ? users_ : presumed_;
  const auto it = users.find(name);
  if (it == users.end()) return nullptr;
  // A password in the cluster's metadata item wins over one in the configuration.
  const AclUser& user = *it->second;
  if (!held_default_ || name != kDefaultUser || !user.open()) return it->second;
  AclUserRules held = *held_default_;
  // Once the cluster has an item for this user, take the permissions from it. Only the password and
  // the on/off state still come from the configuration.
  if (user.digest != 0) {
    held.selectors = user.rules.selectors;
    held.priority = user.rules.priority;
    held.max_clients = user.rules.max_clients;
    held.work_limit = user.rules.work_limit;
  }
  return std::make_shared<AclUser>(name, user.life, std::move(held), user.digest);
}

std::vector<AclUserRef> AclUsers::All() const {
  const AclUserRef default_user = Default();
  MutexLock lock(mu_);
  std::vector<AclUserRef> all;
  all.reserve(users_.size());
  // List the held default user (see HoldDefault) instead of the replicated one. Otherwise ACL SAVE
  // and CONFIG REWRITE would drop a password that only this node requires.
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

bool AclUsers::StoredDefaultUserIsOpen() const {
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

void AclUsers::Presume(const keyspace::Metadata& newest) {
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

AclUsers::Exemption::Exemption(AclUsers* users, uint64_t client_id)
    : users_(*users), id_(client_id) {
  MutexLock lock(users_.mu_);
  users_.exempt_.insert(id_);
}

AclUsers::Exemption::~Exemption() {
  MutexLock lock(users_.mu_);
  users_.exempt_.erase(users_.exempt_.find(id_));
}

bool AclUsers::IsExempt(uint64_t client_id) const {
  MutexLock lock(mu_);
  return exempt_.contains(client_id);
}

// --- changes ---

void AclUsers::OnMetadataChanged(std::string_view item, const std::string* text) {
  if (item == kDeletedUsersItem && text != nullptr) {
    MutexLock lock(mu_);
    deletions_ = *text;
  }
  if (!item.starts_with(kUserItems)) return;
  const std::string_view name = item.substr(kUserItems.size());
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
  NotifyChange(before, now);
}

void AclUsers::OnMetadataReplaced() {
  std::vector<std::pair<AclUserRef, AclUserRef>> changes;
  {
    MutexLock lock(mu_);
    const Map old = users_;
    // A snapshot does not show which users were deleted and created again. So if the deletion count
    // has changed, treat all users except the default one as new.
    const keyspace::Metadata::Text text = metadata_->Find(kDeletedUsersItem);
    const std::string deletions = text == nullptr ? std::string() : *text;
    if (std::exchange(deletions_, deletions) != deletions) {
      std::erase_if(users_, [](const auto& user) { return user.first != kDefaultUser; });
    }
    users_ = Load(*metadata_);
    for (const auto& [name, before] : old) {
      const auto it = users_.find(name);
      const bool survives = it != users_.end() && it->second->life == before->life;
      changes.emplace_back(before, survives ? it->second : nullptr);
    }
    Touch();
  }
  for (const auto& [before, now] : changes) NotifyChange(before, now);
}

void AclUsers::NotifyChange(const AclUserRef& before, const AclUserRef& now) const {
  if (on_changed_ && before != nullptr) on_changed_(*before, now.get());
}

AclUsers::Map AclUsers::Load(const keyspace::Metadata& metadata) {
  std::vector<std::pair<std::string_view, const std::string*>> texts = {{kDefaultUser, nullptr}};
  metadata.ForEach(kUserItems, [&](std::string_view item, const keyspace::Metadata::Text& text) {
    texts.emplace_back(item.substr(kUserItems.size()), text.get());
  });
  Map users;
  for (const auto& [name, text] : texts)
    users.insert_or_assign(std::string(name), Make(name, text));
  return users;
}

// Builds a user from its metadata item, `text`. Only the default user can lack an item (`text` is
// null), in which case it needs no password.
AclUserRef AclUsers::Make(std::string_view name, const std::string* text) {
  const auto it = users_.find(name);
  return std::make_shared<AclUser>(name, it == users_.end() ? next_life_++ : it->second->life,
                                   text == nullptr ? OpenUser() : RulesOf(name, *text),
                                   DigestOf(text));
}

// --- changes through the log ---

namespace {

constexpr std::string_view kAllChannelsRule = "allchannels";
constexpr std::string_view kNoChannelsRule = "resetchannels";
// Takes the place of kNoChannelsRule in a recovery, which also forgets what the files have held.
constexpr std::string_view kRecoveryContext = "recovery";

// This metadata item lists the digests of kKnownFileCommand, each in brackets.
constexpr std::string_view kKnownFiles = "users-known-files";
// Beyond this size, the oldest digests but the first are forgotten. The first is that of the file
// with which the nodes were deployed, and to which a restarted container returns.
constexpr size_t kKnownFilesBytesMax = 16 << 10;

bool HasPriorities(uint64_t level) { return !Follows(level, keyspace::old::kNoUserPriorities); }
bool HasLimits(uint64_t level) { return !Follows(level, keyspace::old::kNoUserLimits); }
bool HasFileRecord(uint64_t level) { return level >= keyspace::kLevelOfVersion14; }

std::string ItemAtLevel(AclUserRules rules, uint64_t level) {
  if (!HasPriorities(level)) rules.priority.reset();
  if (!HasLimits(level)) {
    rules.max_clients = 0;
    rules.work_limit = 0;
  }
  return EncodeUser(rules);
}

void Store(keyspace::Metadata& metadata, const std::string& name, const AclUserRules& rules,
           uint64_t level) {
  std::string text = ItemAtLevel(rules, level);
  const keyspace::Metadata::Text present = metadata.Find(UserItemName(name));
  if (present == nullptr || *present != text) metadata.Set(UserItemName(name), std::move(text));
}

void StoreFile(keyspace::Metadata& metadata, const AclUserTable& users, uint64_t level) {
  for (const auto& [name, rules] : users) Store(metadata, name, rules, level);
  if (!UsersAreSettled(metadata)) Store(metadata, std::string(kDefaultUser), OpenUser(), level);
  metadata.Set(kNamesInFile, JoinNames(users));
}

// Parses the arguments as <user> <item> pairs. If they are malformed, writes an error reply and
// returns false.
bool UserTableArgs(Args args, ReplyWriter& reply, uint64_t level, AclUserTable* users) {
  if (args.size() % 2 == 0) {
    reply.Error(commands::kSyntaxError);
    return false;
  }
  for (size_t i = 1; i < args.size(); i += 2) {
    AclUserRules rules;
    if (const Status status = DecodeUserAt(level, args[i + 1], &rules); !status.ok()) {
      reply.Error("ERR " + std::string(status.message()));
      return false;
    }
    users->insert_or_assign(std::string(args[i]), std::move(rules));
  }
  return true;
}

void SetUser(keyspace::Metadata& metadata, Args args, ReplyWriter& reply, uint64_t level) {
  const AclRuleContext context{.all_channels = args[2] == kAllChannelsRule,
                               .check_names = false,
                               .knows_priorities = HasPriorities(level),
                               .knows_limits = HasLimits(level)};
  AclUserRules rules = NewUser(context);
  if (args[1] == kDefaultUser) rules = OpenUser();
  if (const auto item = metadata.Find(UserItemName(args[1])))
    rules = RulesOf(args[1], *item, level);
  for (const std::string_view rule : args.subspan(3)) {
    const AclError error = ApplyAclRule(rule, context, &rules);
    if (error == AclError::kNone) continue;
    return reply.Error("ERR Error in ACL SETUSER modifier '" +
                       std::string(commands::UpToNul(rule)) +
                       "': " + std::string(AclErrorText(error)));
  }
  std::string item = ItemAtLevel(std::move(rules), level);
  if (item.size() > kUserBytesMax) {
    return reply.Error("ERR The rules of one user may take at most 16 MB");
  }
  metadata.Set(UserItemName(args[1]), std::move(item));
  if (args[2] == kRecoveryContext) {
    metadata.Remove(kPasswordFileItem);
    if (HasFileRecord(level)) ForgetFiles(metadata);
  }
  reply.Ok();
}

void DeleteUsers(keyspace::Metadata& metadata, Args args, ReplyWriter& reply) {
  int64_t deleted = 0;
  for (const std::string_view name : args.subspan(1)) {
    if (name != kDefaultUser) deleted += DeleteUser(metadata, name);
  }
  reply.Integer(deleted);
}

void ReplaceUsers(keyspace::Metadata& metadata, Args args, ReplyWriter& reply, uint64_t level) {
  AclUserTable users;
  if (!UserTableArgs(args, reply, level, &users)) return;
  // Refuse until the first leader has stored its configured default user. Otherwise StoreFile would
  // store a default user without a password.
  if (!UsersAreSettled(metadata) && !users.contains(kDefaultUser)) {
    return reply.Error("TRYAGAIN The new cluster has not stored its users yet");
  }
  std::vector<std::string> old;
  metadata.ForEach(kUserItems, [&](std::string_view item, const keyspace::Metadata::Text&) {
    if (item != UserItemName(kDefaultUser)) old.emplace_back(item.substr(kUserItems.size()));
  });
  for (const std::string& name : old) {
    if (!users.contains(name)) DeleteUser(metadata, name);
  }
  StoreFile(metadata, users, level);
  if (HasFileRecord(level)) RecordSavedUsers(metadata, users);
  reply.Ok();
}

void FileUsers(keyspace::Metadata& metadata, Args args, ReplyWriter& reply, uint64_t level) {
  AclUserTable users;
  if (!UserTableArgs(args, reply, level, &users)) return;
  const keyspace::Metadata::Text before = metadata.Find(kNamesInFile);
  std::string_view rest;
  if (before != nullptr) rest = *before;
  while (!rest.empty()) {
    rest.remove_prefix(1);
    const std::string_view name = rest.substr(0, rest.find(' '));
    rest.remove_prefix(name.size());
    if (users.contains(name)) continue;
    if (name == kDefaultUser) {
      Store(metadata, std::string(name), OpenUser(), level);
    } else {
      DeleteUser(metadata, name);
    }
  }
  StoreFile(metadata, users, level);
  if (HasFileRecord(level)) RecordAgreedUsers(metadata, users);
  reply.Ok();
}

// Returns true if the digest is new.
bool NoteFile(keyspace::Metadata& metadata, std::string_view digest) {
  const keyspace::Metadata::Text present = metadata.Find(kKnownFiles);
  std::string known = present != nullptr ? *present : "";
  const std::string item = "[" + std::string(digest) + "]";
  if (known.find(item) != std::string::npos) return false;
  if (known.size() > kKnownFilesBytesMax) known.erase(known.find(']') + 1, kKnownFilesBytesMax / 2);
  metadata.Set(kKnownFiles, known + item);
  return true;
}

void KnownFile(keyspace::Metadata& metadata, Args args, ReplyWriter& reply) {
  NoteFile(metadata, args[1]);
  reply.Ok();
}

void EditedUsers(keyspace::Metadata& metadata, Args args, ReplyWriter& reply, uint64_t level) {
  if (metadata.Find(kKnownFiles) == nullptr || !NoteFile(metadata, args[1])) return reply.Ok();
  ReplaceUsers(metadata, args.subspan(1), reply, level);
}

void PasswordFile(keyspace::Metadata& metadata, Args args, ReplyWriter& reply, uint64_t level) {
  AclUserRules rules = UserInMetadata(metadata, kDefaultUser)->rules;
  rules.passwords.clear();
  const std::string hash(args[1]);
  if (args.size() > 3 || (!hash.empty() && ApplyAclRule("#" + hash, {}, &rules) != AclError::kNone))
    return reply.Error(commands::kSyntaxError);
  const keyspace::Metadata::Text recorded = metadata.Find(kPasswordFileItem);
  const bool replaces = recorded != nullptr && args.size() == 3 && *recorded == args[2];
  if (replaces && !hash.empty()) Store(metadata, std::string(kDefaultUser), rules, level);
  if (replaces || recorded == nullptr) metadata.Set(kPasswordFileItem, hash);
  reply.Ok();
}

void FirstUsers(keyspace::Metadata& metadata, Args args, ReplyWriter& reply, uint64_t level) {
  UsersAreSettled(metadata) ? reply.Ok() : FileUsers(metadata, args, reply, level);
}

}  // namespace

bool DeleteUser(keyspace::Metadata& metadata, std::string_view name) {
  if (!metadata.Remove(UserItemName(name))) return false;
  uint64_t count = 0;
  const keyspace::Metadata::Text text = metadata.Find(kDeletedUsersItem);
  if (text != nullptr && !ParseUint64(*text, &count)) count = 0;
  metadata.Set(kDeletedUsersItem, std::to_string(count + 1));
  return true;
}

void ApplyUsersCommand(keyspace::Metadata& metadata, Args args, ReplyWriter& reply,
                       uint64_t level) {
  const auto is = [&](std::string_view name) { return commands::EqualsIgnoreCase(args[0], name); };
  if (is(kSetUserCommand) && args.size() >= 3) return SetUser(metadata, args, reply, level);
  if (is(kDeleteUsersCommand)) return DeleteUsers(metadata, args, reply);
  if (is(kReplaceUsersCommand)) return ReplaceUsers(metadata, args, reply, level);
  if (is(kFileUsersCommand)) return FileUsers(metadata, args, reply, level);
  if (is(kKnownFileCommand) && args.size() == 2) return KnownFile(metadata, args, reply);
  if (is(kEditedUsersCommand) && args.size() >= 2) return EditedUsers(metadata, args, reply, level);
  if (is(kPasswordFileCommand) && args.size() >= 2)
    return PasswordFile(metadata, args, reply, level);
  if (is(kFirstUsersCommand)) return FirstUsers(metadata, args, reply, level);
  if (!is(kRecordUsersCommand) && !is(kChangeUsersCommand)) return;
  if (!HasFileRecord(level))
    return reply.Error(commands::FeatureLevelError(args[0], keyspace::kLevelOfVersion14, level));
  ApplyFileRecordCommand(metadata, args, reply);
}

std::vector<std::string> MakeSetUserCommand(std::string_view user, const AclRuleContext& context,
                                            const std::vector<std::string>& rules) {
  std::vector<std::string> args = {
      std::string(kSetUserCommand), std::string(user),
      std::string(context.all_channels ? kAllChannelsRule : kNoChannelsRule)};
  for (const std::string& rule : rules) args.push_back(WithoutPassword(rule));
  return args;
}

std::vector<std::string> MakeRecoverDefaultCommand(const std::string& password) {
  std::vector<std::string> args =
      MakeSetUserCommand(kDefaultUser, {}, {"reset", "on", ">" + password, "~*", "&*", "+@all"});
  args[2] = kRecoveryContext;
  return args;
}

std::vector<std::string> MakeUsersCommand(std::string_view name, const AclUserTable& users) {
  std::vector<std::string> args = {std::string(name)};
  for (const auto& [user, rules] : users) {
    args.push_back(user);
    args.push_back(EncodeUser(rules));
  }
  return args;
}

std::vector<std::string> MakePasswordFileCommand(const keyspace::Metadata& metadata,
                                                 const std::string& hash) {
  const keyspace::Metadata::Text recorded = metadata.Find(kPasswordFileItem);
  if (recorded != nullptr && *recorded == hash) return {};
  std::vector<std::string> args = {std::string(kPasswordFileCommand), hash};
  if (recorded != nullptr) args.push_back(*recorded);
  return args;
}

bool UsersAreSettled(const keyspace::Metadata& metadata) {
  return metadata.Find(UserItemName(kDefaultUser)) != nullptr;
}

bool CameFromFile(const keyspace::Metadata& metadata, std::string_view name) {
  const keyspace::Metadata::Text names = metadata.Find(kNamesInFile);
  return names != nullptr &&
         (*names + " ").find(" " + std::string(name) + " ") != std::string::npos;
}

bool FileUsersInForce(const keyspace::Metadata& metadata, const AclUserTable& users) {
  const keyspace::Metadata::Text names = metadata.Find(kNamesInFile);
  if (!UsersAreSettled(metadata) || names == nullptr || *names != JoinNames(users)) return false;
  for (const auto& [name, rules] : users) {
    const keyspace::Metadata::Text item = metadata.Find(UserItemName(name));
    if (item == nullptr || *item != EncodeUser(rules)) return false;
  }
  return true;
}

}  // namespace kiwi::acl
