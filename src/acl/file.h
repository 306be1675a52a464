// ACL users as text: the lines of an aclfile, and the `user` lines of a configuration.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "acl/users.h"
#include "acl/writes.h"

namespace kiwi::acl {

// Reads an aclfile: one "user <name> <rule> …" a line. A rule may stand in double quotes. Returns all
// errors in one line, as Redis words them, or an empty string.
std::string ParseAclFile(std::string_view text, const std::string& path,
                         const AclRuleContext& context, AclUserTable* users);
std::string FormatAclFile(const std::vector<AclUserRef>& users);

// Adds the user of one definition, "<name> <rule> …", to the table; a default user that is there begins
// anew. kInvalidArgument: the message names the rule, but no password.
Status AddConfiguredUser(std::string_view definition, const AclRuleContext& context,
                         AclUserTable* users);
// Returns the definition from which AddConfiguredUser makes this user. It is safe as an INI value.
std::string FormatConfiguredUser(const AclUser& user);

}  // namespace kiwi::acl
