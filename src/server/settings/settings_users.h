// The part of settings.h about ACL users: requirepass, `user` lines, the aclfile.
#pragma once

#include <string>

#include "acl/writes.h"
#include "base/status.h"
#include "config/config.h"
#include "server/server.h"

namespace kiwi::server {

// The users that the configuration names. kConfig: a definition is wrong.
Result<acl::AclUserTable> ConfiguredUsers(const config::Config& config);
// Brings changes into the running server. As BindSettings.
void BindUsers(config::Config* config, Server* server);

// ACL LOAD and ACL SAVE. The message of an error is the client's.
Status LoadAclFile(const std::string& path, Server& server);
Status SaveAclFile(const std::string& path, Server& server);

}  // namespace kiwi::server
