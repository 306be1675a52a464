// Writes and syncs a node's Raft log, and measures how long that takes.
//
// One thread at a time owns the log: either a proposing thread, for a bounded number of writes, or
// the log thread, which waits in LogWriter::Sleep while it has no work.
#pragma once

#include <algorithm>
#include <array>
#include <atomic>
#include <chrono>
#include <cstddef>
#include <cstdint>
#include <memory>
#include <optional>
#include <utility>
#include <vector>

#include "base/check.h"
#include "base/clock.h"
#include "base/metrics/histogram.h"
#include "base/mutex.h"
#include "base/status.h"
#include "raft/core/message.h"
#include "raft/core/ready.h"
#include "raft/core/storage.h"
#include "raft/core/types.h"
#include "raft/node/node_options.h"
#include "raft/node/state_machine.h"

namespace kiwi::raft {

// Writes of this size or more are left to the log thread, so that they do not stall a net loop.
inline constexpr size_t kInlineWriteBytesMax = 4 << 20;

// One atomic log write, and the messages that must not be sent until it has been persisted.
struct LogWork {
  std::vector<Entry> entries;
  HardState hard_state;
  bool has_hard_state = false;
  bool must_sync = false;  // Votes, terms, memberships and snapshots are synced in every mode.
  std::optional<Membership> membership;
  std::optional<SnapshotMeta> snapshot;
  std::shared_ptr<SnapshotStage> stage;  // the data of `snapshot`
  uint64_t ready_number = 0;
  std::vector<Message> messages;

  bool persists() const {
    return !entries.empty() || has_hard_state || membership.has_value() || snapshot.has_value();
  }
  bool empty() const { return !persists() && messages.empty(); }
  size_t entry_bytes() const {
    size_t bytes = 0;
    for (const Entry& entry : entries) bytes += entry.bytes().size();
    return bytes;
  }
  void Clear();  // Keeps the memory of the vectors.
};

// Collects the core's Readys into the next write of the log. Guarded by the core's lock.
class LogWorkBuilder {
 public:
  LogWorkBuilder() = default;
  LogWorkBuilder(const LogWorkBuilder&) = delete;
  LogWorkBuilder& operator=(const LogWorkBuilder&) = delete;

  // Call once with the hard state stored in the log.
  void Open(const HardState& stored) { written_ = stored; }

  // Moves the parts of `ready` that concern the log into the next write. `stage` holds the data of
  // its snapshot, if any.
  void Add(Ready* ready, const std::shared_ptr<SnapshotStage>& stage);
  void AddMembership(const Membership& membership);
  // Returns true if everything that was added is already durable, so that messages() may be sent at
  // once. The caller then removes them.
  bool all_durable() const { return !writing_ && !next_->persists(); }
  std::vector<Message>& messages() { return next_->messages; }

  const LogWork& next() const { return *next_; }
  // Returns the next write, and begins another. The caller may use it without the lock until the
  // next Take. If it is not empty, all_durable() returns false until OnPersisted is called.
  LogWork* Take();
  void OnPersisted() { writing_ = false; }

 private:
  std::array<LogWork, 2> buffers_;
  LogWork* next_ = buffers_.data();
  LogWork* taken_ = &buffers_[1];
  bool writing_ = false;
  HardState written_;
  std::optional<HardState> unwritten_;
};

// Tracks how much of the log is durable. With raft.fsync everysec or no, entries are committed and
// applied before they are durable, and clients may wait for that (WAITAOF). One writer and one
// syncer may use it concurrently.
class SyncedMark {
 public:
  // Returns the index up to which the log is durable.
  LogIndex index() const {
    MutexLock lock(mu_);
    return synced_;
  }
  // Returns the index up to which the log is written, durably or not.
  LogIndex written() const {
    MutexLock lock(mu_);
    return last_;
  }

  // Stops counting the entries from `first` on as written or durable. Call before a write that may
  // replace them.
  void Replacing(LogIndex first) {
    MutexLock lock(mu_);
    for (LogIndex* mark : {&last_, &covered_, &synced_}) *mark = std::min(*mark, first - 1);
  }
  // Call after each log write. `last` is the index of its last entry, or 0 if it had no entries. If
  // `synced` is true, all earlier writes count as durable too.
  void Written(LogIndex last, bool synced) {
    MutexLock lock(mu_);
    if (last != 0) last_ = last;
    if (synced) synced_ = last_;
  }

  // Call SyncBegins before a sync and SyncDone after it. The sync covers the entries that had been
  // written when it began, unless they have been replaced since.
  void SyncBegins() {
    MutexLock lock(mu_);
    covered_ = last_;
  }
  void SyncDone() {
    MutexLock lock(mu_);
    synced_ = std::max(synced_, covered_);
  }

 private:
  mutable Mutex mu_;
  LogIndex last_ KIWI_GUARDED_BY(mu_) = 0;     // last written index
  LogIndex covered_ KIWI_GUARDED_BY(mu_) = 0;  // last_ when the latest sync began
  LogIndex synced_ KIWI_GUARDED_BY(mu_) = 0;
};

class LogWriter {
 public:
  // `log` and `clock` must outlive the writer.
  LogWriter(const NodeOptions& options, Storage* log, Clock* clock)
      : log_(log), clock_(clock), mode_(options.fsync) {}

  // --- Ownership and wake-ups, for any thread ---
  bool Acquire() { return !owned_.exchange(true); }
  // Releases ownership of the log. The caller must then check for new work, because a thread that
  // failed to Acquire the log leaves its work to the owner.
  void Release() {
    KIWI_DCHECK(owned(), "only the log's owner releases it");
    owned_.store(false);
  }
  bool owned() const { return owned_.load(); }
  // Wakes the log thread. If it is not sleeping, its next Sleep returns at once.
  void Wake() KIWI_EXCLUDES(mu_);
  // Blocks until Wake is called or `timeout` has passed. Log thread only.
  void Sleep(std::chrono::nanoseconds timeout) KIWI_EXCLUDES(mu_);

  // --- For the log's owner only ---
  Status Write(const LogWork& work, bool sync);
  // Returns a moving average of the writes that have included a sync.
  int64_t average_sync_ns() const { return average_sync_ns_; }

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
  // Returns the index up to which the log is durable. See also RaftDriver::synced_index.
  LogIndex synced() const { return mark_.index(); }
  LogIndex written() const { return mark_.written(); }
  // Notes that opening or resuming the log has synced all entries up to `last`.
  void NoteSynced(LogIndex last) { mark_.Written(last, true); }
  FsyncMode mode() const { return mode_; }
  // Returns true if Write could wait for the disk even without a sync. For the log's owner only.
  bool WriteMayWait(const LogWork& work) const {
    return work.persists() &&
           log_->WriteMayWait(work.entry_bytes() + work.entries.size() * kEntryOverhead);
  }
  // Returns when the oldest running write or sync began, or nullopt if none runs.
  std::optional<int64_t> busy_since_ns() const {
    const int64_t since_ns = std::min(write_since_ns_.load(), sync_since_ns_.load());
    return since_ns == kNotRunning ? std::nullopt : std::optional(since_ns);
  }
  // Returns how long that write or sync has taken so far, or 0.
  int64_t sync_age_ns() const {
    const std::optional<int64_t> since_ns = busy_since_ns();
    return since_ns ? clock_->MonotonicNs() - *since_ns : 0;
  }
  // Returns the duration of the longest write since the last call, including its sync.
  int64_t TakeSlowestNs() { return slowest_ns_.Take(); }
  uint64_t writes() const { return writes_.load(); }
  uint64_t syncs() const { return syncs_.load(); }
  const metrics::HistogramCell<metrics::CoarseBuckets>& sync_times() const { return sync_times_; }

 private:
  static constexpr int64_t kNotRunning = INT64_MAX;

  Storage* const log_;
  Clock* const clock_;
  const FsyncMode mode_;
  std::atomic<bool> owned_{false};
  std::atomic<bool> dirty_{false};  // True if a write has not been synced yet.
  std::atomic<bool> sync_wanted_{false};
  std::atomic<bool> sync_urgent_{false};
  SyncedMark mark_;
  std::atomic<uint64_t> writes_{0};
  std::atomic<uint64_t> syncs_{0};
  // When the running Write began, and the running SyncWritten. They can overlap.
  std::atomic<int64_t> write_since_ns_{kNotRunning};
  std::atomic<int64_t> sync_since_ns_{kNotRunning};
  metrics::Peak slowest_ns_;
  // Written only by the log's owner.
  int64_t average_sync_ns_ = 0;
  metrics::HistogramCell<metrics::CoarseBuckets> sync_times_;

  Mutex mu_;
  CondVar wake_;
  bool wanted_ KIWI_GUARDED_BY(mu_) = false;
};

}  // namespace kiwi::raft
