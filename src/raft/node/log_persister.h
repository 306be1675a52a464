// Writes what the driver wants persisted, compacts the log behind checkpoints, and recovers it from disk errors.
//
// One thread at a time owns the log (LogWriter). While syncs are quick, a thread that has proposed takes it for a few
// writes. Otherwise the log thread does, which also runs the periodic syncs and the recovery.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <optional>
#include <thread>
#include <utility>

#include "base/clock.h"
#include "base/function_ref.h"
#include "base/mutex.h"
#include "base/thread.h"
#include "raft/core/storage.h"
#include "raft/node/apply_scheduler.h"
#include "raft/node/checkpointer.h"
#include "raft/node/group_commit_delay.h"
#include "raft/node/log_writer.h"
#include "raft/node/node_options.h"
#include "raft/node/peers.h"
#include "raft/node/proposer.h"
#include "raft/node/raft_driver.h"

namespace kiwi::raft {

// The class is thread-safe.
class LogPersister {
 public:
  // All of these must outlive the persister.
  struct Parts {
    Storage* log = nullptr;
    std::function<Status()> resume_log;  // This makes a failed log writable again.
    std::function<Status()> flush_log;   // This returns the space of compacted entries.
    Clock* clock = nullptr;
    LogWriter* writer = nullptr;
    Checkpointer* checkpoints = nullptr;
    Proposer* proposer = nullptr;
    RaftDriver* driver = nullptr;
    ApplyScheduler* applier = nullptr;
  };

  LogPersister(const NodeOptions& options, Parts parts)
      : options_(options), parts_(std::move(parts)) {}

  // Call this before Start. `check` runs a few times a second and may touch the disk. Its error counts as one of the log.
  void SetStorageCheck(std::function<Status()> check) { check_storage_ = std::move(check); }
  // Starts the log thread. `peers` may be null, and must otherwise outlive the thread.
  Status Start(const Peers* peers);
  // Ends the log thread and writes what is left. Call it after RaftDriver::Stop.
  void Stop();

  // Writes the queued proposals and applies them on this thread, if that is quick. Call it once after a round of proposals.
  void Kick(MayBlock may_block);
  // Leaves the queued proposals to the log thread, which alone writes bulk proposals.
  void Wake();
  // Writes everything that is ready on this thread, unless another one owns the log. The caller applies the result.
  void Flush();

  // Syncs the log up to an applied `index` in every fsync mode, and waits for that. Returns early if the node stops or
  // the log has failed, because a checkpoint is then the only way to save the data.
  void AwaitSynced(LogIndex index);
  // Compacts the log up to a checkpoint that has become durable. An error means that the checkpoint does not count.
  Status OnCheckpointWritten(const SnapshotMeta& meta) KIWI_EXCLUDES(mu_);

  // Makes compaction keep the entries behind `index` for an archiver, within the same bound as for peers. 0 means
  // that there is no archiver.
  void SetArchived(LogIndex index) { archived_.store(index); }
  LogIndex archived() const { return archived_.load(); }
  // Returns archived(), or kNoLimit if there is no archiver or its next entry is gone already.
  LogIndex ArchiverHold() const;

  // Runs `repair` on this thread as the log's owner. If the log has failed, this then waits until it works again.
  // Returns kBusy if either takes more than a few seconds.
  Status RepairLog(FunctionRef<Status()> repair);

 private:
  enum class Owner : uint8_t { kLogThread, kCheckpointThread, kProposer, kLifecycle };

  void Run();
  // The caller owns the log. It is released afterwards, unless a write has failed.
  void Drive(Owner owner);
  bool HasWork() const;
  // Returns false if the write has failed.
  bool Write(LogWork work, bool sync) KIWI_EXCLUDES(mu_);
  void OnPersisted(LogWork work);
  void DelayForGroupCommit();
  void Compact() KIWI_EXCLUDES(mu_);
  LogIndex LastUnwantedIndex() const;
  void Recover();

  const NodeOptions& options_;
  const Parts parts_;
  const Peers* peers_ = nullptr;
  std::function<Status()> check_storage_ = [] { return Status(); };
  GroupCommitDelay group_commit_delay_;
  std::thread thread_;

  // A failed write keeps the log owned until the log thread has written it again.
  LogWork failed_work_;
  std::atomic<bool> has_failed_work_{false};
  std::atomic<bool> repair_waits_{false};  // Other owners release the log at once for RepairLog.

  std::atomic<LogIndex> archived_{0};

  Mutex mu_;
  std::optional<SnapshotMeta> compact_to_ KIWI_GUARDED_BY(mu_);
  std::atomic<bool> compaction_due_{false};  // It mirrors compact_to_, and changes under the lock.
};

}  // namespace kiwi::raft
