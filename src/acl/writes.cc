#include "acl/writes.h"

#include "acl/users.h"
#include "base/numbers.h"
#include "commands/core/args.h"
#include "commands/core/command.h"

namespace kiwi::acl {
namespace {

using commands::Args;
using protocol::ReplyWriter;

constexpr std::string_view kAllChannelsRule = "allchannels";
constexpr std::string_view kNoChannelsRule = "resetchannels";

// The record with the user names of the last applied configuration, each preceded by a space.
constexpr std::string_view kNamesInFile = "users-in-file";

std::string UserRecord(std::string_view user) {
  return std::string(kUserRecords) + std::string(user);
}

std::string JoinNames(const AclUserTable& users) {
  std::string names;
  for (const auto& [name, rules] : users) names += " " + name;
  return names;
}

void Store(keyspace::Records& records, const std::string& name, const AclUserRules& rules) {
  std::string text = EncodeUser(rules);
  const keyspace::Records::Text present = records.Find(UserRecord(name));
  if (present == nullptr || *present != text) records.Set(UserRecord(name), std::move(text));
}

void StoreFile(keyspace::Records& records, const AclUserTable& users) {
  for (const auto& [name, rules] : users) Store(records, name, rules);
  if (!UsersAreSettled(records)) Store(records, std::string(kDefaultUser), OpenUser());
  records.Set(kNamesInFile, JoinNames(users));
}

// Parses pairs of a name and a record. Writes an error reply and returns false if they are
// malformed.
bool UserTableArgs(Args args, ReplyWriter& reply, AclUserTable* users) {
  if (args.size() % 2 == 0) {
    reply.Error(commands::kSyntaxError);
    return false;
  }
  for (size_t i = 1; i < args.size(); i += 2) {
    AclUserRules rules;
    if (const Status status = DecodeUser(args[i + 1], &rules); !status.ok()) {
      reply.Error("ERR " + std::string(status.message()));
      return false;
    }
    users->insert_or_assign(std::string(args[i]), std::move(rules));
  }
  return true;
}

void SetUser(keyspace::Records& records, Args args, ReplyWriter& reply) {
  const AclRuleContext context{.all_channels = args[2] == kAllChannelsRule, .check_names = false};
  AclUserRules rules = NewUser(context);
  if (const AclUserRef present = UserInRecords(records, args[1])) rules = present->rules;
  for (const std::string_view rule : args.subspan(3)) {
    const AclError error = ApplyAclRule(rule, context, &rules);
    if (error == AclError::kNone) continue;
    return reply.Error("ERR Error in ACL SETUSER modifier '" +
                       std::string(commands::UpToNul(rule)) +
                       "': " + std::string(AclErrorText(error)));
  }
  std::string record = EncodeUser(rules);
  if (record.size() > kUserBytesMax) {
    return reply.Error("ERR The rules of one user may take at most 16 MB");
  }
  records.Set(UserRecord(args[1]), std::move(record));
  reply.Ok();
}

void DeleteUsers(keyspace::Records& records, Args args, ReplyWriter& reply) {
  int64_t deleted = 0;
  for (const std::string_view name : args.subspan(1)) {
    if (name != kDefaultUser) deleted += DeleteUser(records, name);
  }
  reply.Integer(deleted);
}

void ReplaceUsers(keyspace::Records& records, Args args, ReplyWriter& reply) {
  AclUserTable users;
  if (!UserTableArgs(args, reply, &users)) return;
  // The first leader is about to store the default user of its configuration.
  if (!UsersAreSettled(records) && !users.contains(kDefaultUser)) {
    return reply.Error("TRYAGAIN The new cluster has not stored its users yet");
  }
  std::vector<std::string> old;
  records.ForEach(kUserRecords, [&](std::string_view record, const keyspace::Records::Text&) {
    if (record != UserRecord(kDefaultUser)) old.emplace_back(record.substr(kUserRecords.size()));
  });
  for (const std::string& name : old) {
    if (!users.contains(name)) DeleteUser(records, name);
  }
  StoreFile(records, users);
  reply.Ok();
}

void FileUsers(keyspace::Records& records, Args args, ReplyWriter& reply) {
  AclUserTable users;
  if (!UserTableArgs(args, reply, &users)) return;
  const keyspace::Records::Text before = records.Find(kNamesInFile);
  std::string_view rest;
  if (before != nullptr) rest = *before;
  while (!rest.empty()) {
    rest.remove_prefix(1);
    const std::string_view name = rest.substr(0, rest.find(' '));
    rest.remove_prefix(name.size());
    if (users.contains(name)) continue;
    if (name == kDefaultUser) {
      Store(records, std::string(name), OpenUser());
    } else {
      DeleteUser(records, name);
    }
  }
  StoreFile(records, users);
  reply.Ok();
}

void FirstUsers(keyspace::Records& records, Args args, ReplyWriter& reply) {
  UsersAreSettled(records) ? reply.Ok() : FileUsers(records, args, reply);
}

}  // namespace

bool DeleteUser(keyspace::Records& records, std::string_view name) {
  if (!records.Remove(UserRecord(name))) return false;
  uint64_t count = 0;
  const keyspace::Records::Text text = records.Find(kDeletedUsersRecord);
  if (text != nullptr && !ParseUint64(*text, &count)) count = 0;
  records.Set(kDeletedUsersRecord, std::to_string(count + 1));
  return true;
}

void ApplyUsersCommand(keyspace::Records& records, Args args, ReplyWriter& reply) {
  const auto is = [&](std::string_view name) { return commands::EqualsIgnoreCase(args[0], name); };
  if (is(kSetUserCommand) && args.size() >= 3) return SetUser(records, args, reply);
  if (is(kDeleteUsersCommand)) return DeleteUsers(records, args, reply);
  if (is(kReplaceUsersCommand)) return ReplaceUsers(records, args, reply);
  if (is(kFileUsersCommand)) return FileUsers(records, args, reply);
  if (is(kFirstUsersCommand)) return FirstUsers(records, args, reply);
}

std::vector<std::string> MakeSetUserCommand(std::string_view user, const AclRuleContext& context,
                                            const std::vector<std::string>& rules) {
  std::vector<std::string> args = {
      std::string(kSetUserCommand), std::string(user),
      std::string(context.all_channels ? kAllChannelsRule : kNoChannelsRule)};
  for (const std::string& rule : rules) args.push_back(WithoutPassword(rule));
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

bool UsersAreSettled(const keyspace::Records& records) {
  return records.Find(UserRecord(kDefaultUser)) != nullptr;
}

bool CameFromFile(const keyspace::Records& records, std::string_view name) {
  const keyspace::Records::Text names = records.Find(kNamesInFile);
  return names != nullptr &&
         (*names + " ").find(" " + std::string(name) + " ") != std::string::npos;
}

bool FileUsersInForce(const keyspace::Records& records, const AclUserTable& users) {
  const keyspace::Records::Text names = records.Find(kNamesInFile);
  if (!UsersAreSettled(records) || names == nullptr || *names != JoinNames(users)) return false;
  for (const auto& [name, rules] : users) {
    const keyspace::Records::Text record = records.Find(UserRecord(name));
    if (record == nullptr || *record != EncodeUser(rules)) return false;
  }
  return true;
}

}  // namespace kiwi::acl
