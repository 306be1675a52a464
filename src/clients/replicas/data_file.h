// Writes the data of this node to an RDB file, for clients that replicate from it and for SAVE.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <string_view>

#include "base/mutex.h"
#include "base/status.h"
#include "clients/replicas/feed.h"
#include "datadir/snapshot_keeper.h"

namespace kiwi::raft {
class Node;
}

namespace kiwi::replicas {

struct RdbOptions {
  bool keys = true;
  bool functions = true;
  // See rdb::FileHeader for these two.
  bool redis_dialect = false;
  uint64_t cluster_id = 0;
};

// Converts a checkpoint to an RDB file, and passes the file to `write` in pieces. Blocks, and stops
// at the first error. Only a small part of the data is in memory at a time. Sets *has_documents,
// unless it is null.
Status ConvertToRdb(const datadir::SnapshotKeeper::Checkpoint& checkpoint,
                    const RdbOptions& options, std::function<Status(std::string_view bytes)> write,
                    bool* has_documents = nullptr);

// An RDB file with the data as of one log index. Copies of this struct share the same file.
struct DataFile {
  uint64_t index = 0;
  uint64_t bytes = 0;
  bool has_expiring_fields = false;  // Only Valkey 9 and later can load such a file.
  bool has_documents = false;        // Only a server with JSON can load such a file.
  // Reads a piece of the file, starting at `position`. May block, and may be called from any
  // thread.
  std::function<Result<std::string>(uint64_t position)> read;
};

// The class is thread-safe.
class DataFileMaker {
 public:
  // Removes any unfinished file left by an earlier process. Both arguments must outlive this
  // object.
  DataFileMaker(raft::Node* node, datadir::SnapshotKeeper* snapshots);

  // Waits for a new checkpoint and converts it to an RDB file. The file contains every write that
  // was applied before the call, and occupies disk space until the last copy of the returned
  // DataFile is destroyed.
  Result<DataFile> Make(const ReplicaOptions& options) KIWI_EXCLUDES(mu_);

 private:
  raft::Node& node_;
  datadir::SnapshotKeeper& snapshots_;
  Mutex mu_;  // Serializes writers, because they all use the same file name.
};

}  // namespace kiwi::replicas
