// Writes the data of this node to an RDB file, for clients that replicate from it.
#pragma once

#include "base/mutex.h"
#include "base/status.h"
#include "commands/core/replica_view.h"
#include "datadir/snapshot_keeper.h"
#include "raft/node/node.h"

namespace kiwi::replication {

// The class is thread-safe.
class DataFileMaker {
 public:
  // Removes the unfinished file of an earlier process. Both arguments must outlive this object.
  DataFileMaker(raft::Node* node, datadir::SnapshotKeeper* snapshots);

  // Waits for a new checkpoint and converts it. The file contains every write that was applied
  // before the call, and occupies disk space until the last copy of the result is destroyed.
  Result<commands::DataFile> Make(const commands::ReplicaOptions& options) KIWI_EXCLUDES(mu_);

 private:
  raft::Node& node_;
  datadir::SnapshotKeeper& snapshots_;
  Mutex mu_;  // Serializes writers, because they all use the same file name.
};

}  // namespace kiwi::replication
