// Reads the variables with which the images of Redis Stack and Bitnami are configured, so that a
// service keeps its password when its image becomes Kiwi's. Applies only with runtime.container.
// Like ReadEnvironment, the functions hide secrets from the process list. Errors are kConfig.
#pragma once

#include <string>
#include <vector>

#include "base/status.h"
#include "config/config.h"

namespace kiwi::config {

// Inserts the flags of REDIS_ARGS and its like before those of the command line.
Status AddContainerFlags(std::vector<Override>* flags);
// Fails if the server has no `file`, but one exists that those images read by themselves.
Status CheckContainerFiles(const std::string& file);
// Adds REDIS_PASSWORD or its like, unless `config` defines the default user's password.
// Returns kConfig if a default user with nopass would overrule the variable.
Status AddContainerPassword(const Config& config, Environment* environment);

}  // namespace kiwi::config
