// Decides when a checkpoint of the state machine is due, and writes it on a background thread, so
// that the log stays short. Also limits how far the log may grow while a checkpoint is running.
//
// The applier calls Due and Begin between two entries. Begin freezes the state, and the background
// thread writes it while further entries are applied. Any thread may call the other methods. `mu_`
// is never held during I/O.
#pragma once

#include <algorithm>
#include <atomic>
#include <cstdint>
#include <functional>
#include <limits>
#include <optional>
#include <thread>

#include "base/clock.h"
#include "base/mutex.h"
#include "base/status.h"
#include "base/thread.h"
#include "raft/core/types.h"
#include "raft/node/node_options.h"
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

 private:
  double progress() const;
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
  // Entries applied since the last checkpoint began.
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
  };

  // The arguments must outlive the scheduler.
  CheckpointScheduler(const NodeOptions& options, StateMachine* machine, Clock* clock)
      : options_(options), machine_(machine), clock_(clock) {}
  ~CheckpointScheduler() { Stop(); }

  // Called on the checkpoint thread.
  struct Callbacks {
    // Waits until the log is durable up to the index of the checkpoint about to be written.
    std::function<void(LogIndex)> sync_log;
    // Called when a checkpoint is durable. Returning an error makes the checkpoint count as failed.
    std::function<Status(const SnapshotMeta&)> written;
    // Asks for the applier to run soon, on any thread, so that it calls Due.
    std::function<void()> schedule_apply;
    // Wakes the writers after AppendBudget has risen from 0.
    std::function<void()> resume_writes;
  };
  // Starts the checkpoint thread.
  Status Start(Callbacks callbacks);
  // Cancels the running checkpoint, and joins the thread.
  void Stop() KIWI_EXCLUDES(mu_);

  // --- For the applier only ---
  bool Due(const Growth& growth, LogIndex applied) KIWI_EXCLUDES(mu_);
  // Begins a due checkpoint. Returns false, and does nothing, if that would block and `may_block`
  // is kNo.
  bool Begin(const SnapshotMeta& meta, MayBlock may_block) KIWI_EXCLUDES(mu_);

  // --- For any thread ---
  void SetPolicy(const CheckpointPolicy& policy) KIWI_EXCLUDES(mu_);
  // Makes a checkpoint due. Returns the sequence number, for Await, of the first checkpoint that
  // begins after this call.
  uint64_t Request() KIWI_EXCLUDES(mu_);
  // Requests another checkpoint if the last one failed and its backoff has passed. Call this
  // periodically: a full log accepts no writes, so no new entry would trigger the retry.
  void RetryFailed() KIWI_EXCLUDES(mu_);
  // Waits briefly for checkpoint `number`. Returns its result, or nullopt if it is not done yet.
  // Returns kAborted after Stop, or if `given_up` is set.
  std::optional<Status> Await(uint64_t number, const std::atomic<bool>& given_up)
      KIWI_EXCLUDES(mu_);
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

  void Thread();
  Status RunPaced(LogIndex index) KIWI_EXCLUDES(mu_);
  bool AllowLogBytes(uint64_t bytes);
  void Done(LogIndex index, const Status& status, int64_t duration_ns) KIWI_EXCLUDES(mu_);
  void UpdateThresholds() KIWI_REQUIRES(mu_);
  bool LogHasGrown(const Growth& growth) KIWI_REQUIRES(mu_);
  void Count() KIWI_REQUIRES(mu_);

  const NodeOptions& options_;
  StateMachine* const machine_;
  Clock* const clock_;
  Callbacks callbacks_;
  std::atomic<uint64_t> log_bytes_{0};
  // The log's size limit: the configured log_max_bytes, or more if the state is large (see
  // UpdateThresholds).
  std::atomic<uint64_t> log_bytes_max_{options_.checkpoints.log_max_bytes};
  std::atomic<uint64_t> log_bytes_allowed_{kUnlimited};  // Lowered by a running checkpoint.
  std::atomic<bool> failed_{false};
  std::atomic<bool> disk_full_{false};
  std::atomic<bool> stopping_{false};

  mutable Mutex mu_;
  CondVar changed_;
  CheckpointPolicy policy_ KIWI_GUARDED_BY(mu_) = options_.checkpoints;
  bool requested_ KIWI_GUARDED_BY(mu_) = false;
  // The checkpoint that Begin has frozen, until the checkpoint thread starts writing it.
  std::optional<SnapshotMeta> frozen_ KIWI_GUARDED_BY(mu_);
  uint64_t begun_ KIWI_GUARDED_BY(mu_) = 0;
  uint64_t done_ KIWI_GUARDED_BY(mu_) = 0;  // Includes failed checkpoints.
  uint64_t succeeded_ KIWI_GUARDED_BY(mu_) = 0;
  uint64_t due_bytes_ KIWI_GUARDED_BY(mu_) = 0;  // Log growth that makes a checkpoint due.
  // status_ is the result of the last checkpoint. index_ and unix_ms_ describe the last successful
  // one.
  Status status_ KIWI_GUARDED_BY(mu_);
  LogIndex index_ KIWI_GUARDED_BY(mu_) = 0;
  int64_t unix_ms_ KIWI_GUARDED_BY(mu_) = 0;
  int64_t retry_ns_ KIWI_GUARDED_BY(mu_) = 0;  // Earliest time for RetryFailed, or 0.

  std::thread thread_;
};

}  // namespace kiwi::raft
