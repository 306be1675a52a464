// Decides when a checkpoint of the state machine is due, and writes it on a background thread, so
// that the log and its replay stay short. Also limits how far the log may grow while a checkpoint
// is running.
//
// The applier calls Due and Begin between two entries. Begin freezes the state, and the background
// thread writes it while further entries are applied. Any thread may call the other methods. `mu_`
// is never held during I/O.
//
// Without NodeOptions::log_on_disk, nothing is replayed and the log shrinks without checkpoints.
// Only a request then makes one due, and it is dropped once its readers have had time to open it.
#pragma once

#include <algorithm>
#include <atomic>
#include <cstdint>
#include <functional>
#include <limits>
#include <optional>
#include <string_view>

#include "base/clock.h"
#include "base/function_ref.h"
#include "base/mutex.h"
#include "base/runtime/runtime.h"
#include "base/runtime/service.h"
#include "base/status.h"
#include "base/thread.h"
#include "raft/core/types.h"
#include "raft/node/node_options.h"
#include "raft/node/replay_cost.h"
#include "raft/node/state_machine.h"

namespace kiwi::raft {

// Balances a running checkpoint against the growth of the log, which cannot shrink until the
// checkpoint is done.
//
// During a checkpoint, the log may grow by a part of its capacity, called the headroom. The
// checkpoint aims to finish before a quarter of the headroom is used, and pauses only while it is
// ahead of that schedule. Writers may use half of the headroom immediately; the other half is
// released in proportion to the checkpoint's progress. So if the disk cannot keep up, writers slow
// down instead of stopping.
//
// Not thread-safe. The caller passes in the current time.

class CheckpointPacer {
 public:
  // `state_bytes` is an estimate of the checkpoint's size. The other arguments are the values at
  // the start of the checkpoint.
  CheckpointPacer(uint64_t state_bytes, uint64_t log_bytes, uint64_t log_bytes_max, int64_t now_ns)
      : state_bytes_(state_bytes),
        log_bytes_max_(log_bytes_max),
        begin_ns_(now_ns),
        log_bytes_begin_(log_bytes),
        log_bytes_(log_bytes) {}

  // Records the bytes saved so far, and the current size of the log.
  void Update(uint64_t saved_bytes, uint64_t log_bytes);
  // Returns how long the checkpoint may pause to stay below `bytes_per_second` (0: no limit).
  int64_t PauseNs(uint64_t bytes_per_second, int64_t now_ns) const;
  // Returns the size up to which writers may fill the log now.
  uint64_t LogBytesAllowed() const;
  // Returns the share of the state that is saved, from 0 to 1.
  double progress() const;

 private:
  double headroom() const;

  uint64_t state_bytes_;
  uint64_t log_bytes_max_;
  int64_t begin_ns_;
  uint64_t log_bytes_begin_;
  uint64_t log_bytes_;
  uint64_t saved_bytes_ = 0;
};

class CheckpointScheduler {
 public:
  // Entries applied since the last checkpoint began that does not keep the log (see keeps_log).
  struct Growth {
    uint64_t entries = 0;
    uint64_t bytes = 0;
  };
  struct Stats {
    uint64_t done = 0;  // Includes failed checkpoints.
    uint64_t succeeded = 0;
    bool running = false;
    bool ok = true;  // The last checkpoint succeeded.
    int64_t last_unix_ms = 0;
    int64_t replay_ns = 0;  // The estimated time for which a restart would replay the log.
  };

  // While such an object exists, checkpoints do not pause. Any thread may create one.
  class Hurry {
   public:
    explicit Hurry(CheckpointScheduler* scheduler) : count_(scheduler->hurries_) { ++count_; }
    ~Hurry() { --count_; }
    Hurry(const Hurry&) = delete;
    Hurry& operator=(const Hurry&) = delete;

   private:
    std::atomic<int>& count_;
  };

  // The arguments must outlive the scheduler.
  CheckpointScheduler(const NodeOptions& options, StateMachine* machine, Clock* clock)
      : options_(options), machine_(machine), clock_(clock) {}
  ~CheckpointScheduler() { Stop(); }

  // Called on the checkpoint thread, unless stated otherwise.
  struct Callbacks {
    // Waits until the log is durable up to the index of the checkpoint about to be written. An
    // error abandons the checkpoint.
    std::function<Status(LogIndex)> sync_log;
    // Called when a checkpoint is durable. Returning an error makes the checkpoint count as failed.
    std::function<Status(const SnapshotMeta&, bool keeps_log)> written;
    // Returns true if another member or an archiver reads the log. Called by the applier, and must
    // not block.
    std::function<bool(const SnapshotMeta&)> log_has_readers;
    // Asks for the applier to run soon, on any thread, so that it calls Due.
    std::function<void()> schedule_apply;
    // Wakes the writers after AppendBudget has risen from 0.
    std::function<void()> resume_writes;
  };
  // Starts the checkpoint thread.
  Status Start(Callbacks callbacks);
  // Begins the shutdown. Await then fails, only Finish makes a checkpoint due, and the running one
  // no longer pauses.
  void Close() KIWI_EXCLUDES(mu_);
  // Call after Close. Waits for the running checkpoint and then for a new one, each only if that is
  // quicker than the replay, and is expected to fit into `patience_ms`. Returns as soon as that
  // time has passed or `hurried` returns true. `begin` must make the applier call Due and Begin.
  void Finish(int64_t patience_ms, FunctionRef<bool()> hurried, FunctionRef<void()> begin)
      KIWI_EXCLUDES(mu_);
  // Calls Close, cancels the running checkpoint, and joins the thread.
  void Stop() KIWI_EXCLUDES(mu_);
  bool stopping() const { return stopping_.load(); }

  // --- For the applier only ---
  bool Due(const Growth& growth, LogIndex applied) KIWI_EXCLUDES(mu_);
  // Begins a due checkpoint. Returns false, and does nothing, if that would block and `may_block`
  // is kNo.
  bool Begin(const SnapshotMeta& meta, MayBlock may_block) KIWI_EXCLUDES(mu_);
  // Returns true if the checkpoint that began last only shortens the replay, and leaves the log to
  // its readers. Otherwise they would need a snapshot after falling behind for a few seconds.
  bool keeps_log() const KIWI_EXCLUDES(mu_);
  // Adds applied work to the estimate of the replay.
  void AddReplayNs(int64_t ns) {
    applied_ns_.store(applied_ns_.load(std::memory_order_relaxed) + ns, std::memory_order_relaxed);
  }
  // Call when a snapshot has replaced the state, so that nothing is left to replay.
  void OnSnapshotInstalled() KIWI_EXCLUDES(mu_);

  // --- For any thread ---
  void SetPolicy(const CheckpointPolicy& policy) KIWI_EXCLUDES(mu_);
  // Makes a checkpoint due. Returns the sequence number, for Await, of the first checkpoint that
  // begins after this call.
  uint64_t Request() KIWI_EXCLUDES(mu_);
  // For a node without NodeOptions::log_on_disk. Returns ok if a checkpoint that covers `index` can
  // be opened during the next few seconds. Otherwise makes one due and returns kBusy, or returns
  // the error of an attempt that has just failed.
  Status Provide(LogIndex index) KIWI_EXCLUDES(mu_);
  // Makes a checkpoint due if the replay has become too long, or if the last one failed and its
  // backoff has passed. Call this a few times a second, because both can happen without a new
  // entry.
  void Tick() KIWI_EXCLUDES(mu_);
  // Waits up to `limit` for checkpoint `number`. Returns its result, or nullopt if it is not done
  // yet. Returns kAborted after Close.
  std::optional<Status> Await(uint64_t number, runtime::Duration limit) KIWI_EXCLUDES(mu_);
  Stats stats() const KIWI_EXCLUDES(mu_);

  // Call whenever the size of the log changes.
  void NoteLogSize(uint64_t bytes) { log_bytes_.store(bytes); }
  // While set, a checkpoint is due whenever it would shorten the log.
  void SetDiskFull(bool full) { disk_full_.store(full); }
  bool disk_full() const { return disk_full_.load(); }
  // Returns true if the log must not grow until a checkpoint has shortened it.
  bool log_full() const { return log_bytes_.load() > log_bytes_max(); }
  // Returns true if the log is over three quarters full. Chunks of large values (Proposal::bulk)
  // must then wait for a checkpoint, which leaves the remaining space to other writes.
  bool log_crowded() const { return log_bytes_.load() > log_bytes_max() / 4 * 3; }
  // Returns how many bytes a leader may append until the running checkpoint makes more progress.
  uint64_t AppendBudget() const {
    const uint64_t used = log_bytes_.load();
    return std::max(log_bytes_allowed_.load(), used) - used;
  }
  uint64_t log_bytes_max() const { return log_bytes_max_.load(); }
  // Returns true if the last checkpoint failed, in which case the log cannot shrink.
  bool failed() const { return failed_.load(); }

 private:
  static constexpr uint64_t kUnlimited = std::numeric_limits<uint64_t>::max();

  enum class Reason : uint8_t { kRequest, kLogSize, kReplayTime, kShutdown };
  // The running checkpoint, or the last one.
  struct Run {
    Reason reason = Reason::kRequest;
    bool keeps_log = false;
    int64_t applied_ns = 0;  // applied_ns_ when it began
    double progress = 0;     // See CheckpointPacer::progress.
  };

  static std::string_view NameOf(Reason reason);
  void Thread();
  // Waits until Begin has frozen a checkpoint, and drops an unused one meanwhile. Returns nullopt
  // after Stop.
  std::optional<SnapshotMeta> AwaitFrozen() KIWI_REQUIRES(mu_);
  Status RunPaced(LogIndex index) KIWI_EXCLUDES(mu_);
  int64_t PauseNs(const CheckpointPacer& pacer, uint64_t state_bytes) KIWI_EXCLUDES(mu_);
  void LogWritten(LogIndex index, int64_t duration_ns) const KIWI_EXCLUDES(mu_);
  bool AllowLogBytes(uint64_t bytes);
  void Done(LogIndex index, const Status& status, int64_t duration_ns) KIWI_EXCLUDES(mu_);
  void UpdateThresholds() KIWI_REQUIRES(mu_);
  bool LogHasGrown(const Growth& growth) KIWI_REQUIRES(mu_);
  std::optional<Reason> FindReason(const Growth& growth, LogIndex applied) KIWI_REQUIRES(mu_);
  void Count(const SnapshotMeta& meta) KIWI_REQUIRES(mu_);
  ReplayLimit LimitFor(uint64_t state_bytes) const KIWI_REQUIRES(mu_);
  int64_t replay_ns() const KIWI_REQUIRES(mu_);
  bool PaysAtShutdown(int64_t deadline_ns) const KIWI_REQUIRES(mu_);
  // Returns false if the deadline has passed, or `hurried` has returned true, before the running
  // checkpoint has ended.
  bool AwaitAtShutdown(int64_t deadline_ns, FunctionRef<bool()> hurried) KIWI_REQUIRES(mu_);

  const NodeOptions& options_;
  StateMachine* const machine_;
  Clock* const clock_;
  Callbacks callbacks_;
  std::atomic<uint64_t> log_bytes_{0};
  // The log's size limit: the configured log_max_bytes, or more if the state is large (see
  // UpdateThresholds).
  std::atomic<uint64_t> log_bytes_max_{options_.checkpoints.log_max_bytes};
  std::atomic<uint64_t> log_bytes_allowed_{kUnlimited};  // Lowered by a running checkpoint.
  std::atomic<int> hurries_{0};
  std::atomic<bool> failed_{false};
  std::atomic<bool> disk_full_{false};
  std::atomic<bool> closed_{false};
  std::atomic<bool> stopping_{false};
  std::atomic<int64_t> applied_ns_{0};  // The replay time of all entries applied by this process.

  mutable Mutex mu_;
  CondVar changed_;
  CheckpointPolicy policy_ KIWI_GUARDED_BY(mu_) = options_.checkpoints;
  bool requested_ KIWI_GUARDED_BY(mu_) = false;
  bool replay_too_long_ KIWI_GUARDED_BY(mu_) = false;  // Set by Tick and by Finish.
  Run run_ KIWI_GUARDED_BY(mu_);
  CheckpointCost cost_ KIWI_GUARDED_BY(mu_);
  int64_t durable_ns_ KIWI_GUARDED_BY(mu_) = 0;  // The part of applied_ns_ that is not replayed.
  int64_t ended_ns_ KIWI_GUARDED_BY(mu_) = 0;    // The end of the last checkpoint, or the start.
  // The checkpoint that Begin has frozen, until the checkpoint thread starts writing it.
  std::optional<SnapshotMeta> frozen_ KIWI_GUARDED_BY(mu_);
  uint64_t begun_ KIWI_GUARDED_BY(mu_) = 0;
  uint64_t done_ KIWI_GUARDED_BY(mu_) = 0;  // Includes failed checkpoints.
  uint64_t succeeded_ KIWI_GUARDED_BY(mu_) = 0;
  uint64_t due_bytes_ KIWI_GUARDED_BY(mu_) = 0;  // Log growth that makes a checkpoint due.
  // status_ is the result of the last checkpoint, and unix_ms_ the time of the last successful one.
  // index_ is the index of the last one that compacted the log.
  Status status_ KIWI_GUARDED_BY(mu_);
  LogIndex index_ KIWI_GUARDED_BY(mu_) = 0;
  int64_t unix_ms_ KIWI_GUARDED_BY(mu_) = 0;
  int64_t retry_ns_ KIWI_GUARDED_BY(mu_) = 0;  // Earliest time for a retry, or 0.
  // Without log_on_disk: the index of the checkpoint that can be opened, and the real time at which
  // it is dropped. The first drop removes the checkpoint from which the state was loaded, if any.
  std::optional<LogIndex> scratch_index_ KIWI_GUARDED_BY(mu_);
  std::optional<int64_t> drop_ns_ KIWI_GUARDED_BY(mu_);

  runtime::Service thread_{"kiwi-checkpoint"};
};

}  // namespace kiwi::raft
