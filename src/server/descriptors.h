// Budgets the process's file descriptors. Storage, peers and the server itself get their share
// first, so that too many clients never make a write fail.
#pragma once

#include <cstdint>

#include "base/status.h"
#include "config/config.h"
#include "server/options.h"

namespace kiwi::server {

// Raises the open file limit as far as maxclients requires. If the system does not allow that,
// lowers maxclients and each storage backend's open file budget by as little as possible. Returns
// kConfig if too few clients would fit.
Status ReserveDescriptors(config::Config* config, ServerOptions* options);

// Tries to raise the open file limit to `reserved + wanted`, and returns how many of the `wanted`
// clients fit within the resulting limit.
int64_t ClientsThatFit(int64_t wanted, int64_t reserved);

}  // namespace kiwi::server
