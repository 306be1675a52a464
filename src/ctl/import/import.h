// `kiwi-ctl import`: copies all data of Redis or Valkey into a cluster, from its files or from the
// running server (docs/guides/migrate.md).
#pragma once

#include <atomic>
#include <string>

#include "ctl/cluster_client.h"
#include "ctl/subcommand.h"

namespace kiwi::ctl {

struct ImportOptions {
  ClusterClientOptions cluster;
  client::ConnectOptions source_connect;  // TLS settings for rediss://.
  std::string source;                     // A path, or a redis:// URL.
  std::string master_name;                // Chooses the master if `source` is a Sentinel.
  bool dry_run = false;                   // Only prints the plan.
  bool flush = false;                     // Deletes the target's keys and function libraries first.
  bool yes = false;                       // Lets flush destroy data without asking.
  bool keep_going = false;                // Skips data that the cluster refuses.
  bool follow = false;                    // Forwards changes until a signal arrives.
  bool until_stopped = false;             // Keeps following while the source is down.
  bool cutover = false;   // Forwards changes, and leaves the source paused at the end.
  bool no_watch = false;  // Ends a cutover without waiting for the clients to move.
  bool unpause = false;   // Imports nothing, and undoes the pause of a cutover.
  bool finish = false;    // Imports nothing, and ends the import mode of an abandoned import.
  bool skip_users = false;
  bool widen_users = false;  // Lets users that Kiwi already has gain rights.
  bool skip_settings = false;
  bool skip_compare = false;

  bool forwards_changes() const { return follow || cutover; }
};

// Flags that the signal handlers set.
struct ImportSignals {
  std::atomic<bool> stop{false};      // SIGINT, SIGTERM or SIGHUP
  std::atomic<bool> cut_over{false};  // SIGUSR1
};

// Installs signal handlers and runs the import. Returns the exit code: 0 if everything was
// imported, 1 if the import failed or skipped something, and 2 if the outcome is unknown.
int Import(const ImportOptions& options, Clock* clock);

Subcommand ImportSubcommand();

}  // namespace kiwi::ctl
