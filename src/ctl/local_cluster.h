// Runs a cluster on this machine's loopback, for trying Kiwi out. Its nodes start and stop together.
#pragma once

#include <cstddef>
#include <string>
#include <vector>

#include "base/clock.h"
#include "base/status.h"
#include "client/client.h"

namespace kiwi::ctl {

struct LocalClusterOptions {
  std::string server;  // the kiwi-server program
  std::string dir = "kiwi-cluster";
  size_t shards = 0;  // With 0, the cluster has no shards.
  size_t nodes = 0;   // Each shard has so many. With 0, `ports` decides, or else there are three.
  // The cluster is empty, and can become a further shard of the one that runs in `dir`.
  bool extra = false;
  // These are the client ports of all nodes, or the first of consecutive ones. Raft ports lie 10000 above them,
  // and metrics ports 9000.
  std::vector<int> ports;
  std::vector<std::string> server_args;  // They go to each node.
  // Without a user, kiwi-ctl logs in with the nodes' requirepass.
  client::ConnectOptions connect;
  bool tls = false;  // The nodes use only TLS, with test certificates in `dir`/tls.
};

// Starts the nodes (which go on with what their folders hold), waits until they serve, and then for
// SIGINT or SIGTERM, or the end of the last of them; stops what runs. One that ends meanwhile is told
// of, and the others go on. The nodes end with this process, however that ends.
Status RunLocalCluster(LocalClusterOptions options, Clock* clock);

}  // namespace kiwi::ctl
