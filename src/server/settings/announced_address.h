// Decides under which host this node is known, and checks that it listens there.
#pragma once

#include "base/status.h"
#include "config/config.h"
#include "net/resolver.h"
#include "raft/core/types.h"
#include "server/options.h"

namespace kiwi::server {

// Makes the node announce the host name under which its cluster knows it, instead of raft.bind. A name
// stays valid when the machine gets another address. The name comes from raft.initial-members or from
// the stored membership. Does nothing if raft.announce-host is set.
void KeepHostName(const config::Config& config, const raft::Membership& stored,
                  ServerOptions* options);

// Logs a warning for each announced host at which this node does not listen. It does not wait for
// lookups; warnings about names may follow for as long as the resolver exists.
void WarnIfNotListening(const ServerOptions& options, net::Resolver* resolver);

}  // namespace kiwi::server
