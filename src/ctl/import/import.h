// `kiwi-ctl import`: copies all data of Redis or Valkey into a cluster, from its files or from the running
// server (docs/guides/migrate.md, docs/decisions/062).
#pragma once

#include <atomic>
#include <string>

#include "ctl/cluster_client.h"

namespace kiwi::ctl {

struct ImportOptions {
  ClusterClientOptions cluster;
  client::ConnectOptions source_connect;  // It holds the TLS settings for rediss://.
  std::string source;                     // This is a path, or redis://….
  bool flush = false;                     // Deletes all keys of the cluster first.
  bool replace = false;                   // Overwrites keys and libraries that the cluster has.
  bool yes = false;                       // Lets flush and replace destroy keys without asking.
  bool keep_going = false;                // Leaves out what the cluster refuses.
  bool follow = false;                    // Forwards changes until a signal comes.
  bool until_stopped = false;             // Follows also while the source is away.
  bool cutover = false;         // Forwards changes, and leaves the source paused at the end.
  bool no_watch = false;        // Ends a cutover without waiting for the clients to move.
  bool unpause = false;         // Imports nothing, and undoes the pause of a cutover.
  bool only_this_node = false;  // Leaves out the other masters of the source's cluster.
  bool skip_users = false;
  bool skip_compare = false;
  bool finish = false;  // Imports nothing, and releases the expiry times of a killed import.
};

// Signal handlers set these.
struct ImportSignals {
  std::atomic<bool> stop{false};      // SIGINT, SIGTERM or SIGHUP
  std::atomic<bool> cut_over{false};  // SIGUSR1
};

// Returns an exit code: 0 all has arrived, 1 failed or something was left out, 2 unknown what has arrived.
int Import(const ImportOptions& options, Clock* clock);

}  // namespace kiwi::ctl
