// `kiwi-ctl key` and `rotate-key` (docs/guides/security.md). The functions that take a key file
// list its keys when they succeed. Each of them is safe to interrupt and run again.
#pragma once

#include <string>
#include <vector>

#include "base/clock.h"
#include "base/status.h"
#include "ctl/cluster_client.h"
#include "ctl/subcommand.h"

namespace kiwi::ctl {

struct KeyOptions {
  std::string file;
  std::vector<std::string> names;  // Ids of keys, or "none".
  std::string from;                // Another key file.
  bool decrypt_only = false;
  // Paths of backups, archives and data directories whose keys must not be retired.
  std::vector<std::string> keep_for;
};

Status CreateKeyFile(const KeyOptions& options);
// Adds keys to the key file: those in the file `options.from` if it is set, otherwise the key in
// `options.names`, and otherwise a newly generated key.
Status AddKeys(const KeyOptions& options);
// Retires the keys in `names`, or all but the first key if `names` is empty. Fails if any node of
// the clusters at `clusters.nodes` is unreachable, or if a node or a path in `keep_for` still needs
// one of the keys.
Status RetireKeys(const KeyOptions& options, const ClusterClientOptions& clusters, Clock* clock);
Status ListKeyFile(const KeyOptions& options);

// Makes one node re-encrypt its data with the first key in its key file, and prints which keys the
// node no longer needs.
Status RotateKey(const ClusterClientOptions& node, Clock* clock);

Subcommand KeySubcommand();
Subcommand RotateKeySubcommand();

}  // namespace kiwi::ctl
