// `kiwi-ctl archive` continuously saves the backups and committed log entries of all shards of a
// cluster (docs/guides/backup.md). backup/cluster_archive.h describes the folders.
#pragma once

#include <cstdint>
#include <memory>
#include <string>

#include "ctl/cluster_client.h"
#include "ctl/subcommand.h"
#include "storage/crypt/keyring.h"

namespace kiwi::ctl {

struct ArchiverOptions {
  ClusterClientOptions cluster;
  std::string dir;
  // The encryption keys, used only to verify that encrypted data can be restored.
  std::shared_ptr<const storage::Keyring> keys = storage::Keyring::Plain();
  int64_t poll_ms = 1000;
  int64_t backup_every_s = 86'400;
  int64_t retain_s = 7 * 86'400;
  int64_t drill_every_s = 86'400;  // 0: never. A single run does not drill either.
  bool local = false;              // Archive only the shard of `cluster.nodes`.
  bool once = false;               // Catch up, take a backup if one is due, and return.
};

// Runs the archiver and prints its progress. Unless `once` is set, it retries after any node or
// network failure, and returns only if errors that need an operator have stopped all shards. The
// process may be killed at any moment.
Status RunArchiver(const ArchiverOptions& options, Clock* clock);

Subcommand ArchiveSubcommand();

}  // namespace kiwi::ctl
