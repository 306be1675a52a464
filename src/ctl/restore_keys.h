// `kiwi-ctl restore --match` copies chosen keys from a backup, or from a moment of an archive, into
// a running cluster (docs/guides/backup.md). It changes no other key.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "base/clock.h"
#include "base/status.h"
#include "ctl/backup.h"
#include "ctl/cluster_client.h"
#include "ctl/subcommand.h"

namespace kiwi::ctl {

struct RestoreKeysOptions {
  std::string source;                 // A backup or an archive, of one shard or of all.
  std::vector<std::string> patterns;  // As for SCAN MATCH. A key must match one of them.
  std::string until_index;            // See backup::ParseTarget.
  std::string until_time;
  std::string to_prefix;          // Goes before the name of each restored key.
  std::optional<uint32_t> to_db;  // Unset: each key returns to its own database.
  bool keep_ttl = false;
  bool keep_existing = false;  // Only creates keys.
  bool yes = false;            // Overwrites keys without asking.
  BackupKeys keys;
};

// Compares the keys with the cluster, prints a plan, and asks before it overwrites any. Each key is
// restored atomically, and a repeated run skips the keys that are already equal. Fails if no key
// matches, or if some keys cannot be restored; in that case all others are restored.
Status RestoreKeys(const ClusterClientOptions& cluster, const RestoreKeysOptions& options,
                   Clock* clock);

Subcommand RestoreSubcommand();

}  // namespace kiwi::ctl
