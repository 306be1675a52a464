// `kiwi-ctl archive` keeps the backups and committed entries of a cluster in a directory (docs/guides/restore.md).
#pragma once

#include <cstdint>
#include <memory>
#include <string>

#include "ctl/cluster_client.h"
#include "storage/crypt/keyring.h"

namespace kiwi::ctl {

struct ArchiverOptions {
  ClusterClientOptions cluster;
  std::string dir;
  // The keys serve only to prove that encrypted backups load.
  std::shared_ptr<const storage::Keyring> keys = storage::Keyring::Plain();
  int64_t poll_ms = 1000;
  int64_t backup_every_s = 86'400;
  int64_t retain_s = 7 * 86'400;
  bool once = false;  // The archiver stores what is committed now, takes a due backup, and returns.
};

// Prints what it does. Unless `once` is set, it outlasts all failures of nodes and networks, and returns only for an
// error that needs an operator. The process may be killed at any moment.
Status RunArchiver(const ArchiverOptions& options, Clock* clock);

}  // namespace kiwi::ctl
