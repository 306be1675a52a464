// Runs a cluster on this machine's loopback, for trying Kiwi out. Its nodes start and stop
// together.
#pragma once

#include <cstddef>
#include <string>
#include <vector>

#include "base/clock.h"
#include "base/status.h"
#include "ctl/subcommand.h"
#include "net/client/client.h"

namespace kiwi::ctl {

struct LocalClusterOptions {
  std::string server;  // Path of kiwi-server.
  std::string dir = "kiwi-cluster";
  size_t shards = 0;  // 0 for a cluster without shards.
  // Nodes per shard. If 0, the number is derived from `ports`, or defaults to three.
  size_t nodes = 0;
  // Starts uninitialized nodes, which can become another shard of the cluster in `dir`.
  bool extra = false;
  // The client port of each node, or only the first of consecutive ports. A node's raft port is its
  // client port + 10000, and its metrics port is its client port + 9000.
  std::vector<int> ports;
  std::vector<std::string> server_args;  // Passed to each node.
  // How kiwi-ctl logs in to the nodes. If no user is set, it uses the nodes' requirepass.
  client::ConnectOptions connect;
  bool tls = false;  // The nodes use only TLS, with test certificates in `dir`/tls.
};

// Starts the nodes on their existing data, waits until they serve, and runs until a signal arrives
// or the last node exits. If one node exits, that is reported and the others keep running. The
// nodes stop with this process, even if it is killed.
Status RunLocalCluster(LocalClusterOptions options, Clock* clock);

Subcommand ClusterSubcommand();

}  // namespace kiwi::ctl
