// Applies committed entries in order, and starts checkpoints between entries.
//
// The applier has no thread of its own; it runs on whichever thread holds its lock. Any thread may
// take the lock for a bounded time. A thread that must not block applies only fast entries, and
// leaves the rest to a worker.
//
// While the PoisonTracker forbids applying, the scheduler skips committed entries without executing
// their commands. Once applying is allowed again, it rereads those entries from the log.
#pragma once

#include <atomic>
#include <cstdint>
#include <deque>
#include <functional>
#include <utility>

#include "base/function_ref.h"
#include "base/metrics/histogram.h"
#include "base/mutex.h"
#include "base/runtime/runtime.h"
#include "base/thread.h"
#include "raft/node/checkpoint_scheduler.h"
#include "raft/node/entry_clock.h"
#include "raft/node/node_options.h"
#include "raft/node/poison_resolver.h"
#include "raft/node/proposer.h"
#include "raft/node/raft_driver.h"
#include "raft/node/state_machine.h"

namespace kiwi::raft {

// Thread-safe. Lock order: this class's lock comes before those of RaftDriver and Proposer.
class ApplyScheduler {
 public:
  // The objects pointed to must outlive the scheduler.
  struct Parts {
    StateMachine* machine = nullptr;
    const LogReader* log = nullptr;
    PoisonResolver* poison = nullptr;
    EntryClock* entry_clock = nullptr;
    AppliedState* applied = nullptr;
    CheckpointScheduler* checkpoints = nullptr;
    Proposer* proposer = nullptr;
    RaftDriver* driver = nullptr;
    const runtime::Runtime* runtime = nullptr;
    std::function<void()> schedule_worker;  // Asks a worker to call ApplyCommitted soon.
    // Lets a log that is not on disk drop the entries up to the applied position. Does not block.
    std::function<void(const SnapshotMeta&)> release_log;
  };

  ApplyScheduler(const NodeOptions& options, Parts parts)
      : options_(options), parts_(std::move(parts)) {}

  // Call after RaftDriver::Open, before any other method. Fails if the ApplyMark (poison_tracker.h)
  // cannot be stored.
  Status Open() KIWI_EXCLUDES(mu_);
  // Applies committed entries for a bounded time, unless another thread is already applying.
  void ApplyCommitted(MayBlock may_block) KIWI_EXCLUDES(mu_);
  // Applies the committed entries up to `last`, waiting for another applying thread if necessary.
  // From then on, no thread applies a later entry.
  void StopAfter(LogIndex last) KIWI_EXCLUDES(mu_);
  // Calls `run` between two entries, or does nothing if another thread is applying. May block.
  void TryBetweenEntries(FunctionRef<void()> run) KIWI_EXCLUDES(mu_);

  // Begins a checkpoint as soon as possible, and returns at once.
  void RequestCheckpoint(MayBlock may_block = MayBlock::kYes) KIWI_EXCLUDES(mu_);
  // Requests a new checkpoint and waits for its result. Returns kAborted soon after `given_up` is
  // set or the node stops; only the wait is abandoned, not the checkpoint.
  Status WaitCheckpoint(const std::atomic<bool>& given_up = std::atomic<bool>(false))
      KIWI_EXCLUDES(mu_);
  // Begins a checkpoint on this thread if one is due, and applies nothing. May block.
  void BeginDueCheckpoint() KIWI_EXCLUDES(mu_);
  // Call a few times a second, so that an idle node notices when a checkpoint or a new ApplyMark
  // must be written, or when a log in memory can shrink.
  void LookForDueWork() KIWI_EXCLUDES(mu_);

  const metrics::HistogramCell<metrics::CoarseBuckets>& apply_times() const { return apply_times_; }

 private:
  void ApplyFor(int64_t budget_ns, MayBlock may_block) KIWI_EXCLUDES(mu_);
  // The next four methods return false if the calling thread would have to block.
  bool Prepare(MayBlock may_block) KIWI_REQUIRES(mu_);
  bool ApplyOne(const Committed& committed, MayBlock may_block) KIWI_REQUIRES(mu_);
  bool ApplyCommands(const Committed& committed, MayBlock may_block) KIWI_REQUIRES(mu_);
  bool MaybeBeginCheckpoint(MayBlock may_block) KIWI_REQUIRES(mu_);
  // Offers the queued entries to StateMachine::FetchAhead, unless it has seen the first one.
  void FetchAhead() KIWI_REQUIRES(mu_);
  void InstallSnapshot(const SnapshotMeta& meta, SnapshotStage& stage) KIWI_REQUIRES(mu_);
  // Returns true if the next entry lies beyond the limit of StopAfter.
  bool Stopped() const KIWI_REQUIRES(mu_);
  bool CheckpointDue() const KIWI_REQUIRES(mu_);
  SnapshotMeta AppliedPosition() const KIWI_REQUIRES(mu_);
  void ReleaseLog() KIWI_REQUIRES(mu_);
  void Track(const Entry& entry) KIWI_REQUIRES(mu_);
  bool MarkDue() const KIWI_REQUIRES(mu_);
  Status StoreMark() KIWI_REQUIRES(mu_);
  bool may_apply() const KIWI_REQUIRES(mu_) { return mark_stored_ && tracker_.may_apply(); }
  // Returns true if the next entry to apply was skipped earlier, and so must be read from the log
  // again.
  bool MustReread() const KIWI_REQUIRES(mu_);
  void Reread() KIWI_REQUIRES(mu_);

  const NodeOptions& options_;
  const Parts parts_;
  // Set by a thread that wants entries applied. If another thread holds mu_ at the time, the holder
  // checks this flag after unlocking.
  std::atomic<bool> apply_wanted_{false};
  std::atomic<LogIndex> stop_after_{kNoLimit};
  metrics::HistogramCell<metrics::CoarseBuckets> apply_times_;  // Written only under mu_.

  Mutex mu_;
  std::deque<Committed> applying_ KIWI_GUARDED_BY(mu_);
  // True if a net loop has stopped partway through applying_.front(), because it would have
  // blocked.
  bool mid_entry_ KIWI_GUARDED_BY(mu_) = false;
  LogIndex fetched_index_ KIWI_GUARDED_BY(mu_) = 0;  // The last entry that FetchAhead has taken.
  PoisonTracker tracker_ KIWI_GUARDED_BY(mu_);
  bool mark_stored_ KIWI_GUARDED_BY(mu_) = false;
  CheckpointScheduler::Growth since_checkpoint_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::raft
