// The internal writes by which ACL users change. Passwords are hashed before they get here.
#pragma once

#include <map>
#include <string>
#include <string_view>
#include <vector>

#include "acl/rules.h"
#include "commands/core/command.h"
#include "keyspace/records.h"

namespace kiwi::acl {

// <user> <allchannels|resetchannels> [rule …]: changes or creates a user. The second argument is the
// acl-pubsub-default of the node that was asked.
inline constexpr std::string_view kSetUserCommand = "_user-set";
// <user> …: answers how many there were.
inline constexpr std::string_view kDeleteUsersCommand = "_user-delete";
// [<user> <record>] …: replaces all users by those of an ACL file. The default user stays if it is not named.
inline constexpr std::string_view kReplaceUsersCommand = "_users";
// [<user> <record>] …: sets the users that a node's configuration names. It deletes those that the
// configuration named the last time and does not name now. Other users stay.
inline constexpr std::string_view kFileUsersCommand = "_users-file";
// [<user> <record>] …: does the same in a cluster in which nobody has set a user yet, and nothing in others.
// A new cluster gets the users of its first leader by it.
inline constexpr std::string_view kFirstUsersCommand = "_users-first";

// The names of all these commands begin with this prefix.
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

// True once somebody has set users in this cluster.
bool UsersAreSettled(const keyspace::Records& records);
// True if the configuration that was last applied named this user.
bool CameFromFile(const keyspace::Records& records, std::string_view name);
// True if kFileUsersCommand would change nothing.
bool FileUsersInForce(const keyspace::Records& records, const AclUserTable& users);

}  // namespace kiwi::acl
