// `kiwi-ctl backup`: fetches a backup of a node into a new file on this machine.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>

#include "ctl/cluster_client.h"
#include "ctl/offline/stored_checkpoint.h"
#include "storage/crypt/keyring.h"

namespace kiwi::ctl {

// Gets the result of VerifyBackup and the number of the node's shard, or 0. It may reject the file.
using BackupCheck = std::function<Status(const std::optional<CheckpointReport>&, int64_t shard)>;

// The file appears only if it passes VerifyBackup and `check`, and replaces none. Returns a map for people: path, index of the
// last log entry that it covers, term, bytes; or the server's error. With `stale`, the backup may lack
// acknowledged writes, and the node needs no leader. `on_begun` is called once the node has written its checkpoint.
Result<Value> FetchBackup(ClusterClient* cluster, const std::string& path, bool stale,
                          const std::shared_ptr<const storage::Keyring>& keys,
                          const BackupCheck& check = nullptr,
                          const std::function<Status()>& on_begun = nullptr);
// Fetches a backup with all acknowledged writes over this connection, and works like the function above.
Result<Value> FetchBackup(Client* client, const std::string& path,
                          const std::shared_ptr<const storage::Keyring>& keys);

}  // namespace kiwi::ctl
