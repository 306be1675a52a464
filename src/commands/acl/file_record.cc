#include "commands/acl/file_record.h"

#include <algorithm>
#include <optional>
#include <set>
#include <tuple>
#include <utility>

#include "base/fields.h"
#include "base/numbers.h"
#include "commands/core/args.h"

namespace kiwi::acl {
namespace {

using keyspace::Metadata;

// By RecordMode.
constexpr std::string_view kRecordModes[] = {"first", "saved", "forget", "password"};

// A definition is the text of a user's metadata item, or empty if the file lacks the user.
struct RecordedUser {
  std::string name;
  std::string agreed;
  std::optional<std::string> saved;

  const std::string& latest() const { return saved ? *saved : agreed; }
  static auto Fields(auto& u) { return std::tie(u.name, u.agreed, u.saved); }
};

struct EncodedFileRecord {
  uint64_t serial = 0;
  std::vector<RecordedUser> users;

  static auto Fields(auto& r) { return std::tie(r.serial, r.users); }
};

struct FileRecord {
  uint64_t serial = 0;
  std::map<std::string, RecordedUser> users;

  static std::optional<FileRecord> Read(const Metadata& metadata) {
    const Metadata::Text text = metadata.Find(kFileRecordItem);
    if (text == nullptr) return std::nullopt;
    EncodedFileRecord encoded = Decode<EncodedFileRecord>(*text).value_or(EncodedFileRecord());
    FileRecord record{.serial = encoded.serial, .users = {}};
    for (const RecordedUser& user : encoded.users) record.users[user.name] = user;
    return record;
  }

  void Write(Metadata& metadata) const {
    EncodedFileRecord encoded{.serial = serial, .users = {}};
    for (const auto& [name, user] : users) {
      if (!user.agreed.empty() || !user.latest().empty())
        encoded.users.push_back({name, user.agreed, user.saved});
    }
    metadata.Set(kFileRecordItem, Encode(encoded));
  }

  // Adds an entry without definitions for each unknown user.
  void Extend(const AclUserTable& table) {
    for (const auto& [name, rules] : table) users.try_emplace(name);
  }
};

std::string DefinitionIn(const AclUserTable& users, std::string_view name) {
  const auto user = users.find(name);
  return user != users.end() ? EncodeUser(user->second) : std::string();
}

// Returns true if the record has changed.
bool NoteSavedUsers(RecordMode mode, const AclUserTable& users, FileRecord* record) {
  bool changed = false;
  record->Extend(users);
  for (auto& [name, user] : record->users) {
    if (mode == RecordMode::kPassword && name != kDefaultUser) continue;
    std::string item = DefinitionIn(users, name);
    if (item == user.latest() || (item.empty() && name == kDefaultUser)) continue;
    user.saved = std::move(item);
    changed = true;
  }
  return changed;
}

void UpdateSavedUsers(Metadata& metadata, RecordMode mode, const AclUserTable& users) {
  std::optional<FileRecord> record = FileRecord::Read(metadata);
  if (!record || !NoteSavedUsers(mode, users, &*record)) return;
  ++record->serial;
  record->Write(metadata);
}

// Returns `present` with the parts that differ between the two definitions taken from `after`. So a
// new password does not restore revoked rights, nor do new rights restore a revoked password.
AclUserRules MergeDefinitions(AclUserRules present, const AclUserRules& before,
                              const AclUserRules& after) {
  const auto merge = [&](auto... part) {
    if (((before.*part != after.*part) || ...)) ((present.*part = after.*part), ...);
  };
  merge(&AclUserRules::on);
  merge(&AclUserRules::nopass, &AclUserRules::passwords);
  merge(&AclUserRules::skips_sanitize);
  merge(&AclUserRules::selectors);
  merge(&AclUserRules::priority);
  merge(&AclUserRules::max_clients);
  merge(&AclUserRules::work_limit);
  return present;
}

// `after` is null for a removed user.
void ChangeDefinition(Metadata& metadata, const std::string& name, const std::string& before_item,
                      const AclUserRules* after) {
  if (after == nullptr) {
    // The default user stays as it is, because the server would be open without it.
    if (name != kDefaultUser) DeleteUser(metadata, name);
    return;
  }
  AclUserRules before = OpenUser();
  const bool has_before =
      before_item.empty() ? name == kDefaultUser : DecodeUser(before_item, &before).ok();
  const AclUserRef present = UserInMetadata(metadata, name);
  const AclUserRules wanted =
      present != nullptr && has_before ? MergeDefinitions(present->rules, before, *after) : *after;
  if (present == nullptr || present->rules != wanted)
    metadata.Set(std::string(kUserItems) + name, EncodeUser(wanted));
}

// `users` holds those of `names` that the files still define.
void ApplyFileChanges(Metadata& metadata, uint64_t serial, const std::set<std::string>& names,
                      const AclUserTable& users) {
  std::optional<FileRecord> record = FileRecord::Read(metadata);
  if (!record || record->serial != serial) return;
  for (const std::string& name : names) {
    RecordedUser& user = record->users[name];
    std::string item = DefinitionIn(users, name);
    if (item == user.agreed) continue;
    if (item != user.latest())
      ChangeDefinition(metadata, name, user.latest(), item.empty() ? nullptr : &users.at(name));
    user = {.name = name, .agreed = std::move(item), .saved = std::nullopt};
  }
  record->Write(metadata);
  std::string listed;
  for (const auto& [name, user] : record->users) {
    if (!user.latest().empty()) listed += " " + name;
  }
  metadata.Set(kNamesInFile, std::move(listed));
}

}  // namespace

std::vector<std::string> MakeRecordUsersCommand(RecordMode mode, const AclUserTable& users) {
  std::vector<std::string> args = MakeUsersCommand(kRecordUsersCommand, users);
  args.emplace(args.begin() + 1, kRecordModes[static_cast<size_t>(mode)]);
  return args;
}

void ApplyFileRecordCommand(Metadata& metadata, commands::Args args, resp::ReplyWriter& reply) {
  if (args.size() % 2 != 0) return reply.Error(commands::kSyntaxError);
  std::set<std::string> names;
  AclUserTable users;
  for (size_t i = 2; i < args.size(); i += 2) {
    names.emplace(args[i]);
    if (!args[i + 1].empty() && !DecodeUser(args[i + 1], &users[std::string(args[i])]).ok())
      return reply.Error(commands::kSyntaxError);
  }
  const auto is = [&](RecordMode mode) {
    return args[1] == kRecordModes[static_cast<size_t>(mode)];
  };
  if (uint64_t serial = 0; commands::EqualsIgnoreCase(args[0], kChangeUsersCommand)) {
    if (!ParseUint64(args[1], &serial)) return reply.Error(commands::kSyntaxError);
    ApplyFileChanges(metadata, serial, names, users);
  } else if (is(RecordMode::kFirst)) {
    if (metadata.Find(kFileRecordItem) == nullptr) RecordAgreedUsers(metadata, users);
  } else if (is(RecordMode::kSaved)) {
    RecordSavedUsers(metadata, users);
  } else if (is(RecordMode::kPassword)) {
    UpdateSavedUsers(metadata, RecordMode::kPassword, users);
  } else if (is(RecordMode::kForget)) {
    ForgetFiles(metadata);
  } else {
    return reply.Error(commands::kSyntaxError);
  }
  reply.Ok();
}

FileChanges FindFileChanges(const Metadata& metadata, const AclUserTable& files) {
  std::optional<FileRecord> record = FileRecord::Read(metadata);
  if (!record) return {};
  record->Extend(files);
  FileChanges changes{.serial = record->serial, .items = {}, .record_only = {}};
  for (const auto& [name, user] : record->users) {
    std::string item = DefinitionIn(files, name);
    if (item == user.agreed) continue;
    if (item == user.latest() || (item.empty() && name == kDefaultUser))
      changes.record_only.insert(name);
    changes.items[name] = std::move(item);
  }
  return changes;
}

bool HasSavedUsers(const Metadata& metadata) {
  const std::optional<FileRecord> record = FileRecord::Read(metadata);
  return record && std::ranges::any_of(record->users, [](const auto& user) {
           return user.second.latest() != user.second.agreed;
         });
}

AclUserTable InferAgreedUsers(const Metadata& metadata, const AclUserTable& files) {
  AclUserTable agreed = files;
  std::erase_if(agreed, [&](const auto& user) {
    const AclUserRef present = UserInMetadata(metadata, user.first);
    if (present == nullptr)
      return metadata.Find(kDeletedUsersItem) == nullptr && !CameFromFile(metadata, user.first);
    return user.first == kDefaultUser && present->open() && !user.second.nopass;
  });
  for (const auto& [item, text] : metadata.Freeze(kUserItems)) {
    const std::string name = item.substr(kUserItems.size());
    if (name != kDefaultUser && !files.contains(name) && CameFromFile(metadata, name))
      agreed[name] = UserInMetadata(metadata, name)->rules;
  }
  return agreed;
}

void RecordAgreedUsers(Metadata& metadata, const AclUserTable& users) {
  FileRecord record = FileRecord::Read(metadata).value_or(FileRecord());
  record.users.clear();
  for (const auto& [name, rules] : users) record.users[name].agreed = EncodeUser(rules);
  record.Write(metadata);
}

void RecordSavedUsers(Metadata& metadata, const AclUserTable& users) {
  metadata.Set(kNamesInFile, JoinNames(users));
  UpdateSavedUsers(metadata, RecordMode::kSaved, users);
}

bool AreRecorded(const Metadata& metadata, RecordMode mode, const AclUserTable& users) {
  const Metadata::Text names = metadata.Find(kNamesInFile);
  if (mode == RecordMode::kSaved && (names != nullptr ? *names : std::string()) != JoinNames(users))
    return false;
  std::optional<FileRecord> record = FileRecord::Read(metadata);
  return !(record && NoteSavedUsers(mode, users, &*record));
}

void ForgetFiles(Metadata& metadata) {
  metadata.Set(kNamesInFile, "");
  metadata.Remove(kFileRecordItem);
}

std::string JoinNames(const AclUserTable& users) {
  std::string names;
  for (const auto& [name, rules] : users) names += " " + name;
  return names;
}

}  // namespace kiwi::acl
