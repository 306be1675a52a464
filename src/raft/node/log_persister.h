// Persists the driver's log work, compacts the log after checkpoints, and recovers it from disk
// errors.
//
// One thread at a time owns the log (LogWriter). While syncs are fast, a proposing thread takes it
// for a few writes. Otherwise the log thread does, which also runs the periodic syncs and the
// recovery.
#pragma once

#include <algorithm>
#include <atomic>
#include <cstddef>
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
#include "raft/node/checkpoint_scheduler.h"
#include "raft/node/log_writer.h"
#include "raft/node/node_options.h"
#include "raft/node/peers.h"
#include "raft/node/proposer.h"
#include "raft/node/raft_driver.h"

namespace kiwi::raft {

// Lets the log thread wait briefly for the clients that it has just answered, because most of them
// write again at once. Without the wait they would miss the next sync: two sets of clients would
// take turns, and each sync would cover half as many writes. Decision 032 has the measurements.
//
// Counts proposals, of which a connection has at most one. Any thread may call Complete; only the
// log's owner calls the other methods.
class GroupCommitDelay {
 public:
  // Begins a wait after a sync that has answered `answered` proposals, while `waiting` others are queued. Returns
  // false if the log thread should not wait.
  bool Begin(size_t answered, size_t waiting) {
    if (answered == 0 || answered + waiting < 2) return false;
    if (waits_to_skip_ > 0) {
      --waits_to_skip_;
      return false;
    }
    wanted_.store(answered + waiting);
    return true;
  }
  // Returns true if a wait is under way and all expected proposals have arrived.
  bool Complete(size_t waiting) const {
    const size_t wanted = wanted_.load();
    return wanted != 0 && waiting >= wanted;
  }
  // Ends the wait with `waiting` proposals queued. Each unsuccessful wait doubles the number of
  // waits that are skipped.
  void End(size_t waiting) {
    const bool succeeded = 8 * waiting >= 7 * wanted_.exchange(0);
    misses_in_a_row_ = succeeded ? 0 : std::min(misses_in_a_row_ + 1, kMissesCounted);
    waits_to_skip_ = (1 << misses_in_a_row_) - 1;
  }

 private:
  static constexpr int kMissesCounted = 7;

  std::atomic<size_t> wanted_{0};  // 0 unless the log thread is waiting
  int misses_in_a_row_ = 0;
  int waits_to_skip_ = 0;
};

// Thread-safe.
class LogPersister {
 public:
  // All of these must outlive the persister.
  struct Parts {
    Storage* log = nullptr;
    std::function<Status()> resume_log;  // Makes a failed log writable again.
    std::function<Status()> flush_log;   // Frees the space of compacted entries.
    Clock* clock = nullptr;
    LogWriter* writer = nullptr;
    CheckpointScheduler* checkpoints = nullptr;
    Proposer* proposer = nullptr;
    RaftDriver* driver = nullptr;
    ApplyScheduler* applier = nullptr;
  };

  LogPersister(const NodeOptions& options, Parts parts)
      : options_(options), parts_(std::move(parts)) {}

  // Call before Start. `check` runs a few times a second and may touch the disk. Its error is
  // treated as an error of the log.
  void SetStorageCheck(std::function<Status()> check) { check_storage_ = std::move(check); }
  // Starts the log thread. `peers` may be null, and must otherwise outlive the thread.
  Status Start(const Peers* peers);
  // Stops the log thread and writes the remaining work. Call after RaftDriver::Stop.
  void Stop();

  // Writes and applies the queued proposals on this thread, if syncs are fast. Call once after a
  // round of proposals.
  void Kick(MayBlock may_block);
  // Leaves the queued proposals to the log thread. Only that thread writes bulk proposals.
  void Wake();
  // Writes everything that is ready on this thread, unless another one owns the log. The caller applies the result.
  void Flush();

  // Syncs the log up to an applied `index` in every fsync mode, and waits for that. Returns early if the node stops or
  // the log has failed, because a checkpoint is then the only way to save the data.
  void AwaitSynced(LogIndex index);
  // Compacts the log up to a checkpoint that has become durable. An error fails the checkpoint.
  Status OnCheckpointWritten(const SnapshotMeta& meta) KIWI_EXCLUDES(mu_);

  // Makes compaction keep the entries after `index` for an archiver, within the same limit as for
  // peers. 0 means no archiver.
  void SetArchived(LogIndex index) { archived_.store(index); }
  LogIndex archived() const { return archived_.load(); }
  // Returns archived(), or kNoLimit if there is no archiver or its next entry is gone already.
  LogIndex ArchiverHold() const;

  // Runs `repair` on this thread as the log's owner. If the log has failed, then waits until it
  // works again. Returns kBusy if either wait takes more than a few seconds.
  Status RepairLog(FunctionRef<Status()> repair);

 private:
  enum class Owner : uint8_t { kLogThread, kCheckpointThread, kProposer, kLifecycle };

  void Run();
  // Writes until no work is left or the owner's limit is reached. The caller must own the log,
  // which is released afterwards unless a write has failed.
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

  // The write that has failed. Nobody can acquire the log until the log thread has repeated this write.
  LogWork failed_work_;
  std::atomic<bool> has_failed_work_{false};
  std::atomic<bool> repair_waits_{false};  // Makes other owners release the log for RepairLog.

  std::atomic<LogIndex> archived_{0};

  Mutex mu_;
  std::optional<SnapshotMeta> compact_to_ KIWI_GUARDED_BY(mu_);
  std::atomic<bool> compaction_due_{false};  // Mirrors compact_to_; written under mu_.
};

}  // namespace kiwi::raft
