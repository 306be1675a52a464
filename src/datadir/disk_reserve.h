// Reserves space on the log's disk for recovering from a full disk.
//
// A node keeps some disk space allocated, and releases it when its log runs out of space. Until it
// has regained this reserve, it accepts only writes that add no data, and writes checkpoints to
// shorten its log. A cold store on the same disk shares the reserve, because it too must write
// before deleted data free any space.
//
// A restart replays the log, and so writes the cold values again that have been deleted since the
// last checkpoint. The disk therefore also counts as full while it lacks the space for them.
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
  // room. May request a checkpoint. Call this a few times a second while the log is healthy. An
  // error means that the log has failed.
  Status Tick();
  bool covers_cold_store() const { return cold_store_ != nullptr; }

 private:
  // Returns true if the cold store lacks space now, or would lack it during a replay. In the second
  // case, it requests a checkpoint.
  bool ColdStoreLacksSpace() KIWI_EXCLUDES(mu_);

  const std::string folder_;
  const keyspace::ColdStore* const cold_store_;  // Null unless it is on the log's disk.
  const uint64_t bytes_;
  raft::DurableLog& log_;
  raft::CheckpointScheduler& checkpoints_;
  Mutex mu_;
  storage::ReservedSpace space_ KIWI_GUARDED_BY(mu_);
  // The log's first index at the last call of DurableLog::ReleaseAllSpace. Another call is useful
  // only once compaction has advanced that index.
  raft::LogIndex released_index_ KIWI_GUARDED_BY(mu_);
  // The peaks of ColdStore::live_bytes since the start of the last successful checkpoint, and since
  // that of the running or next one.
  uint64_t peak_bytes_ KIWI_GUARDED_BY(mu_);
  uint64_t next_peak_bytes_ KIWI_GUARDED_BY(mu_);
  uint64_t checkpoints_seen_ KIWI_GUARDED_BY(mu_) = 0;
};

}  // namespace kiwi::datadir
