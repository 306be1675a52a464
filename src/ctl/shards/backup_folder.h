// Backs up all shards into a folder, and checks such a folder (docs/formats.md, "Shards").
//
// The shards write their checkpoints at slightly different moments, so migrations are held meanwhile. A folder is
// complete if its files together have the newest copy of every slot.
#pragma once

#include <memory>
#include <string>

#include "base/clock.h"
#include "base/status.h"
#include "ctl/cluster_client.h"
#include "storage/crypt/keyring.h"

namespace kiwi::ctl {

// The folder appears only if it is complete, and replaces nothing. Prints a line for each shard.
Status FetchBackupFolder(const ClusterClientOptions& options, const std::string& path,
                         const std::shared_ptr<const storage::Keyring>& keys, Clock* clock);

bool IsBackupFolder(const std::string& path);
// Fails unless all files load, are those of the manifest, and are complete. Prints a line for each shard.
Status CheckBackupFolder(const std::string& path,
                         const std::shared_ptr<const storage::Keyring>& keys);

}  // namespace kiwi::ctl
