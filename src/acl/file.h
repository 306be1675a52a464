// Reads and writes ACL users as text: the lines of an aclfile, and the `user` lines of a
// configuration.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "acl/users.h"

namespace kiwi::acl {

// Parses an aclfile, which has one "user <name> <rule> …" per line. A rule may be in double quotes.
// Returns all errors in one line, worded as in Redis, or an empty string.
std::string ParseAclFile(std::string_view text, const std::string& path,
                         const AclRuleContext& context, AclUserTable* users);
std::string FormatAclFile(const std::vector<AclUserRef>& users);

// Parses "<name> <rule> …" and adds the user to the table, replacing one of the same name. Returns
// kInvalidArgument for a wrong rule. The message names the rule, but never a password.
Status AddConfiguredUser(std::string_view definition, const AclRuleContext& context,
                         AclUserTable* users);
// Returns a definition that AddConfiguredUser parses back into this user. It is safe as an INI
// value.
std::string FormatConfiguredUser(const AclUser& user);

}  // namespace kiwi::acl
