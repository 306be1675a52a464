// The part of settings.h about the cluster: who begins or joins it, and how its nodes reach each other.
#pragma once

#include "base/status.h"
#include "config/config.h"
#include "membership/cluster.h"
#include "server/components.h"

namespace kiwi::server {

// Fills what a node of a group needs: the beginnings of the group, and the transport where raft.port
// is set. kConfig: what the node has become since does not fit the configuration.
Status SetUpCluster(const config::Config& config, ServerOptions* options);
// Applies these options to the components whenever they change. BindSettings calls it.
void BindCluster(config::Config* config, Components* parts);

// Returns the ports that this node announces to clients. The host may be empty.
membership::ClientAddress AnnouncedClientAddress(const config::Config& config);

}  // namespace kiwi::server
