// The part of settings.h about ACL users: requirepass, `user` lines, the aclfile.
#pragma once

#include <string>

#include "acl/users.h"
#include "base/status.h"
#include "config/config.h"
#include "server/components.h"

namespace kiwi::server {

// The users that the configuration names. kConfig: a definition is wrong.
Result<acl::AclUserTable> ConfiguredUsers(const config::Config& config);
// Applies these options to the components whenever they change. BindSettings calls it.
void BindUsers(config::Config* config, Components* parts);

// These functions carry out ACL LOAD and ACL SAVE. Error messages are meant for the client.
Status LoadAclFile(const config::Config& config, acl::AclUsers& current, request::Engine& engine);
Status SaveAclFile(const std::string& path, const acl::AclUsers& users);

}  // namespace kiwi::server
