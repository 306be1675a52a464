// The internal writes that change users. Passwords are hashed before they reach the log.
#pragma once

#include <map>
#include <string>
#include <string_view>
#include <vector>

#include "acl/rules.h"
#include "commands/core/command.h"
#include "keyspace/records.h"

namespace kiwi::acl {

// <user> <allchannels|resetchannels> [rule …]: changes or creates a user. The second argument is
// the acl-pubsub-default of the client's node.
inline constexpr std::string_view kSetUserCommand = "_user-set";
// <user> …: deletes users, and replies with the number deleted.
inline constexpr std::string_view kDeleteUsersCommand = "_user-delete";
// [<user> <record>] …: replaces all users by those of an ACL file. The default user stays if it is
// not named.
inline constexpr std::string_view kReplaceUsersCommand = "_users";
// [<user> <record>] …: sets the users that a node's configuration names, and deletes those that
// only the previous configuration named. Other users stay.
inline constexpr std::string_view kFileUsersCommand = "_users-file";
// [<user> <record>] …: works like kFileUsersCommand, but only if no user has been set yet. It gives
// a new cluster the users of its first leader.
inline constexpr std::string_view kFirstUsersCommand = "_users-first";

// The common prefix of these commands.
inline constexpr std::string_view kUsersCommandPrefix = "_user";

// Applies one of these commands to `records`. Any other command has no effect and gets no reply.
void ApplyUsersCommand(keyspace::Records& records, commands::Args args,
                       protocol::ReplyWriter& reply);

// Deletes a user other than the default one. Returns false if there is no such user.
bool DeleteUser(keyspace::Records& records, std::string_view name);

using AclUserTable = std::map<std::string, AclUserRules, std::less<>>;

std::vector<std::string> MakeSetUserCommand(std::string_view user, const AclRuleContext& context,
                                            const std::vector<std::string>& rules);
std::vector<std::string> MakeUsersCommand(std::string_view name, const AclUserTable& users);

// Returns true once users have been set in this cluster.
bool UsersAreSettled(const keyspace::Records& records);
// Returns true if the last applied configuration named this user.
bool CameFromFile(const keyspace::Records& records, std::string_view name);
// Returns true if kFileUsersCommand would change nothing.
bool FileUsersInForce(const keyspace::Records& records, const AclUserTable& users);

}  // namespace kiwi::acl
