// `kiwi-ctl key` and `rotate-key` (docs/guides/encryption.md). The functions that take a key file
// list its keys when they succeed. All may be interrupted and repeated.
#pragma once

#include <string>
#include <vector>

#include "base/clock.h"
#include "base/status.h"
#include "ctl/cluster_client.h"

namespace kiwi::ctl {

struct KeyOptions {
  std::string file;
  std::vector<std::string> names;  // Ids of keys, or "none".
  std::string from;                // Another key file.
  bool decrypt_only = false;
  std::vector<std::string> keep_for;  // Backups, archives and data directories.
};

Status CreateKeyFile(const KeyOptions& options);
// Adds the named keys, or those of `from`, or else a new one.
Status AddKeys(const KeyOptions& options);
// Retires the named keys, or else all but the first. Fails unless all nodes of the clusters of
// `clusters.nodes` answer, and neither they nor `keep_for` need one of these keys.
Status RetireKeys(const KeyOptions& options, const ClusterClientOptions& clusters, Clock* clock);
Status ListKeyFile(const KeyOptions& options);

// Makes one node rewrite its data under the first key of its file, and prints which keys it no
// longer needs.
Status RotateKey(const ClusterClientOptions& node, Clock* clock);

}  // namespace kiwi::ctl
