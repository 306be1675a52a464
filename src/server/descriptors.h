// Who gets the process's file descriptors. Clients have what storage, the other nodes and the server
// itself leave, so that a crowd of clients never makes a write fail.
#pragma once

#include <cstdint>

#include "base/status.h"
#include "config/config.h"
#include "server/options.h"

namespace kiwi::server {

// Raises the limit of the process as far as maxclients needs it. Where the system does not allow that,
// lowers maxclients (CONFIG GET shows it) and the files that each backend keeps open, as little as it
// must. kConfig: no clients would be left.
Status ReserveDescriptors(config::Config* config, ServerOptions* options);

// How many clients fit beside what is reserved, of those that are wanted.
int64_t ClientsThatFit(int64_t wanted, int64_t reserved);

}  // namespace kiwi::server
