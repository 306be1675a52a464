// Opens and verifies a checkpoint or a backup by its path. Both have the same format.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "ctl/offline/scratch_dir.h"
#include "datadir/state_store.h"
#include "keyspace/checkpoint_file.h"
#include "keyspace/checkpoint_loader.h"
#include "shard/core/state.h"
#include "storage/crypt/keyring.h"
#include "storage/crypt/sealed_files.h"

namespace kiwi::ctl {

// This record of the keyspace has a line for each key that `kiwi-ctl salvage` has left out.
inline constexpr std::string_view kSalvageRecord = "salvage";

struct StoredCheckpoint {
  std::unique_ptr<ScratchDir> copy;  // It is null unless a database holds the checkpoint.
  std::unique_ptr<keyspace::CheckpointFile> file;
  datadir::CheckpointHost host;
};
// Checks the first and the last block. Errors name the path. A backup has no `owner`.
Result<StoredCheckpoint> OpenCheckpoint(const std::string& path,
                                        const std::shared_ptr<const storage::Keyring>& keys,
                                        storage::FileOwner owner = {});

struct CheckpointReport {
  raft::SnapshotMeta meta;
  uint64_t keys = 0;  // This includes the unloadable ones, but not those of hidden slots.
  std::vector<keyspace::UnloadableKey> unloadable;
  std::string salvage_record;
  shard::ShardState shard;

  // Returns kCorruption, with a line for each key, if a server would not load the file.
  Status Loads() const;
};
// Loads the file as a server would, but holds only one part of it in memory at a time. Any damage other
// than an unloadable key is an error, which names the path.
Result<CheckpointReport> InspectCheckpoint(const std::string& path,
                                           const std::shared_ptr<const storage::Keyring>& keys,
                                           storage::FileOwner owner = {});

// Checks a backup as far as `keys` allow. If it is encrypted and no keys were given, this verifies only its checksums,
// and returns no report.
Result<std::optional<CheckpointReport>> VerifyBackup(
    const std::string& path, const std::shared_ptr<const storage::Keyring>& keys);

}  // namespace kiwi::ctl
