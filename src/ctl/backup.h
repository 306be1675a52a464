// `kiwi-ctl backup` saves a cluster to a file, or a sharded cluster to a folder (docs/formats.md,
// "Backups of shards"). A backup gets its final name only when it is complete, and never overwrites
// an existing backup. Paths may be locations in a bucket (backup/location.h). A backup for a bucket
// is verified in a temporary directory, and then uploaded.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "base/clock.h"
#include "base/status.h"
#include "ctl/cluster_client.h"
#include "ctl/subcommand.h"
#include "storage/crypt/keyring.h"

namespace kiwi::ctl {

using BackupKeys = std::shared_ptr<const storage::Keyring>;

struct BackupOptions {
  std::string path;
  bool local = false;  // Saves only the shard of the given nodes.
  bool stale = false;  // Like `local`, but needs no leader, and may lack acknowledged writes.
  BackupKeys keys;     // Encryption keys, used only to verify encrypted files.
};

// Saves and verifies a backup, and prints a summary. Files left by an interrupted run are removed.
Status Backup(const ClusterClientOptions& cluster, const BackupOptions& options, Clock* clock);

struct BackupSummary {
  uint64_t index = 0;  // The last log entry that the backup contains.
  uint64_t term = 0;
  uint64_t bytes = 0;
  Address node;  // The node that has served it.
};

// Fetches and verifies a backup of `cluster` over a connection to its leader. The backup includes
// all acknowledged writes.
Result<BackupSummary> FetchBackup(Client* leader, const ClusterClientOptions& cluster,
                                  const std::string& path, const BackupKeys& keys);

// Returns false if a bucket fails, like backup::IsArchive.
bool IsBackupFolder(const std::string& path);
// Verifies the backup folder of a sharded cluster, and prints a line for each shard. Fails unless
// all files load, match the manifest, and together cover all slots.
Status CheckBackupFolder(const std::string& path, const BackupKeys& keys);
// Returns `paths`, with each backup folder verified and replaced by the files of its shards.
Result<std::vector<std::string>> ExpandBackupFolders(const std::vector<std::string>& paths,
                                                     const BackupKeys& keys);

Subcommand BackupSubcommand();

}  // namespace kiwi::ctl
