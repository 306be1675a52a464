// Reserves space on the log's disk for recovering from a full disk.
//
// A node keeps some disk space allocated, and releases it when its log runs out of space. Until it
// has regained this reserve, it accepts only writes that add no data, and writes checkpoints to
// shorten its log. A cold store on the same disk shares the reserve, because it too must write
// before deleted data free any space.
#pragma once

#include <cstdint>
#include <string>

#include "base/mutex.h"
#include "base/status.h"
#include "keyspace/tier/cold_store.h"
#include "raft/log/durable_log.h"
#include "raft/node/checkpoint_scheduler.h"
#include "storage/fs/filesystem.h"

namespace kiwi::datadir {

// Returns the size of the disk reserve for a log in `folder`: enough for two log segments or one
// write buffer, but at most an eighth of the disk.
uint64_t ReserveBytes(const std::string& folder, uint64_t write_buffer_bytes);

// Returns kNoSpace unless the disk that holds `folder` has room for a new log, which needs half the
// size of a disk reserve.
Status CheckFreeSpace(const std::string& folder);

// Thread-safe. All methods may block on disk I/O.
class DiskReserve {
 public:
  // Allocates the reserved space if the disk has room, and more if the tier of this process is on
  // the same disk. `log` and `checkpoints` must outlive all calls.
  DiskReserve(const std::string& folder, uint64_t bytes, raft::DurableLog* log,
              raft::CheckpointScheduler* checkpoints);

  // Frees the reserved space, and makes the node refuse writes that add data. Call before the log
  // resumes after kNoSpace.
  void Release();
  // Releases the reserved space if the cold store needs it, or allocates it again if the disk has
  // room. Call this a few times a second while the log is healthy. An error means that the log has
  // failed.
  Status Tick();
  bool covers_cold_store() const { return cold_store_ != nullptr; }

 private:
  const keyspace::ColdStore* const cold_store_;  // Null unless it is on the log's disk.
  raft::DurableLog& log_;
  raft::CheckpointScheduler& checkpoints_;
  Mutex mu_;
  storage::ReservedSpace space_ KIWI_GUARDED_BY(mu_);
  // The log's first index at the last call of DurableLog::ReleaseAllSpace. Another call is useful
  // only once compaction has advanced that index.
  raft::LogIndex released_index_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::datadir
