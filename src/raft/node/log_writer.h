// Writes and syncs a node's Raft log, and measures how long that takes.
//
// One thread at a time owns the log: either a proposing thread, for a bounded number of writes, or
// the log thread, which sleeps here while it has no work. The measured times decide which of them
// syncs next (SyncPolicy).
#pragma once

#include <atomic>
#include <chrono>
#include <cstddef>
#include <cstdint>

#include "base/clock.h"
#include "base/mutex.h"
#include "base/status.h"
#include "metrics/histogram.h"
#include "metrics/peak.h"
#include "raft/core/storage.h"
#include "raft/core/types.h"
#include "raft/node/log_work.h"
#include "raft/node/node_options.h"
#include "raft/node/sync_policy.h"
#include "raft/node/synced_mark.h"

namespace kiwi::raft {

class LogWriter {
 public:
  // `log` and `clock` must outlive the writer.
  LogWriter(const NodeOptions& options, Storage* log, Clock* clock)
      : log_(log), clock_(clock), mode_(options.fsync), policy_(options.inline_sync_us) {}

  // --- Ownership and wake-ups, for any thread ---
  bool Acquire() { return !owned_.exchange(true); }
  // The caller must look for work afterwards, because other threads leave their work to the owner.
  void Release() { owned_.store(false); }
  bool owned() const { return owned_.load(); }
  // Wakes the log thread, or keeps it from sleeping next time.
  void Wake() KIWI_EXCLUDES(mu_);
  // Makes the log thread wait for Wake, for at most `timeout`.
  void Sleep(std::chrono::nanoseconds patience) KIWI_EXCLUDES(mu_);

  // --- For the log's owner only ---
  Status Write(const LogWork& work, bool sync);
  int64_t sync_ns() const { return policy_.sync_ns(); }

  // --- For any thread ---
  // Syncs earlier unsynced writes.
  Status SyncWritten();
  // Makes the log thread call SyncWritten within a second, in every fsync mode.
  void WantSync() { sync_wanted_ = true; }
  bool sync_wanted() const { return sync_wanted_.load(); }
  // Makes the log thread call SyncWritten at once.
  void SyncNow() KIWI_EXCLUDES(mu_) {
    sync_urgent_ = true;
    Wake();
  }
  bool TakeUrgentSync() { return sync_urgent_.exchange(false); }
  // Returns the index up to which the log is durable.
  LogIndex synced() const { return mark_.index(); }
  // Notes that opening or resuming the log has synced all entries up to `last`.
  void NoteSynced(LogIndex last) { mark_.Written(last, true); }
  FsyncMode mode() const { return mode_; }
  // Returns true while syncs are fast enough for the proposing thread to perform them.
  bool quick() const { return policy_.Inline(); }
  // Returns how long the running sync has taken so far, or 0 if none runs.
  int64_t sync_age_ns() const {
    const int64_t since_ns = sync_since_ns_.load(std::memory_order_relaxed);
    return since_ns == 0 ? 0 : clock_->MonotonicNs() - since_ns;
  }
  // Returns the duration of the longest write since the last call, including its sync.
  int64_t TakeSlowestNs() { return slowest_ns_.Take(); }
  uint64_t writes() const { return writes_.load(); }
  uint64_t syncs() const { return syncs_.load(); }
  const metrics::HistogramCell<metrics::CoarseBuckets>& sync_times() const { return sync_times_; }

 private:
  Storage* const log_;
  Clock* const clock_;
  const FsyncMode mode_;
  std::atomic<bool> owned_{false};
  std::atomic<bool> dirty_{false};  // Some write is not synced yet.
  std::atomic<bool> sync_wanted_{false};
  std::atomic<bool> sync_urgent_{false};
  SyncedMark mark_;
  std::atomic<uint64_t> writes_{0};
  std::atomic<uint64_t> syncs_{0};
  std::atomic<int64_t> sync_since_ns_{0};  // 0 unless a sync is running
  metrics::Peak slowest_ns_;
  // Written only by the log's owner.
  SyncPolicy policy_;
  metrics::HistogramCell<metrics::CoarseBuckets> sync_times_;

  Mutex mu_;
  CondVar wake_;
  bool wanted_ KIWI_GUARDED_BY(mu_) = false;
};

}  // namespace kiwi::raft
