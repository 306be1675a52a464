// From the configuration to what each component is made with, and on to what may change while the
// server runs.
#pragma once

#include "base/log.h"
#include "config/config.h"
#include "server/faults.h"
#include "server/server.h"

namespace kiwi::server {

ServerOptions MakeServerOptions(const config::Config& config);
LogOptions MakeLogOptions(const config::Config& config);
// Returns the highest feature level at which this node may run: that of its build, or raft.feature-level-max.
uint64_t FeatureLevelMax(const config::Config& config);
// `node`: this one's id in its group.
FaultOptions MakeFaultOptions(const config::Config& config, raft::NodeId node);
// Makes the folders that data goes to. kConfig: one of them cannot be written to.
Status CheckFolders(const config::Config& config);
// Fetches the master keys for the engine. Returns kConfig if their file or command fails.
Status LoadKeys(const config::Config& config, ServerOptions* options);

// Brings every changeable option into the running server, now and whenever CONFIG SET changes it.
// Before the server's threads start; both outlive the process.
void BindSettings(config::Config* config, Server* server);

}  // namespace kiwi::server
