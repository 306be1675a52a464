// Owns the Raft core and its lock. Feeds the core with ticks and messages, and distributes each
// Ready: messages to the peers, writes to the log's owner, committed entries to the applier, and
// answers to waiting reads.
//
// The lock is never held while the log is written or synced, or while entries are applied, so a
// stalled disk delays no heartbeats. LogFetcher moves long reads to another thread.
#pragma once

#include <algorithm>
#include <atomic>
#include <cstdint>
#include <deque>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/clock.h"
#include "base/function_ref.h"
#include "base/metrics/histogram.h"
#include "base/mutex.h"
#include "raft/core/core.h"
#include "raft/node/cluster_meter.h"
#include "raft/node/entry_clock.h"
#include "raft/node/hold_monitor.h"
#include "raft/node/log_writer.h"
#include "raft/node/node_options.h"
#include "raft/node/peers.h"
#include "raft/node/progress_watch.h"
#include "raft/node/proposer.h"
#include "raft/node/read_queue.h"
#include "raft/node/state_machine.h"

namespace kiwi::raft {

// The next thing to apply: a committed entry, or a snapshot.
struct Committed {
  Entry entry;
  // The entry's proposals, if this node built the entry as leader.
  std::optional<AppendedEntry> own;
  // If not null, this item is a snapshot to install: `stage` holds the received data, `snapshot`
  // holds the metadata, and `entry` is unused.
  std::shared_ptr<SnapshotStage> stage;
  std::unique_ptr<const SnapshotMeta> snapshot;
  bool fast = false;       // A net loop may apply the entry.
  uint64_t queued_at = 0;  // In Ticks. 0 for a snapshot, and for an entry that is read again.
};

// Follow-up work from a call into the core. RaftDriver::Dispatch performs it after all locks are
// released.
struct PendingActions {
  bool wake_log = false;
  bool apply = false;
  bool apply_is_fast = true;
  FinishedReads reads;
  Status read_error;  // The core could not read the log.
};

// Thread-safe.
class RaftDriver {
 public:
  // The objects pointed to must outlive the driver.
  struct Parts {
    const LogReader* log = nullptr;
    Clock* clock = nullptr;
    EntryClock* entry_clock = nullptr;
    AppliedState* applied = nullptr;
    Proposer* proposer = nullptr;
    ReadIndexTracker* reads = nullptr;
    LogWriter* writer = nullptr;
    const ProgressWatch* progress = nullptr;
    // Asks another thread to apply committed entries. A net loop may do so if they are `fast`.
    std::function<void(bool fast)> schedule_apply;
    // Returns true if a client waits for the writes of others. Called under the driver's lock.
    std::function<bool()> has_listeners;
    // Reports that leader() has changed. Called under the driver's lock.
    std::function<void()> on_leader;
    // Reports that WatchLeases must be called again. Called under the driver's lock.
    std::function<void()> on_leasing;
    // Reports that the node needs every tick for now. Called often, under the driver's lock.
    std::function<void()> on_activity;
  };
  // The work that the caller of TakeLogWork, the log's current owner, is willing to do.
  struct WorkLimits {
    bool any_work = true;
    bool writes = true;          // If false, proposals stay queued, and only messages are taken.
    bool inline_caller = false;  // Writes that may take long are left to the log thread.
    bool caller_applies = false;
  };

  RaftDriver(const NodeOptions& options, Parts parts)
      : options_(options), parts_(std::move(parts)), holds_(options.lease_backoff_ms * kNsPerMs) {}

  // Creates the core; call before any other method. `peers` is null for a node without a cluster.
  // Returns kConfig if it is null but the log names other members.
  Status Open(Peers* peers) KIWI_EXCLUDES(mu_);
  // Keeps the node from campaigning, and makes it ignore messages and refuse reads, until Resume.
  // Call before Open. Entries that are known to be committed are still applied.
  void Hold() { held_.store(true); }
  void Resume() KIWI_EXCLUDES(mu_);
  // Refuses all reads, and ignores further messages and ticks. Returns false if the driver is not
  // open, or already stopped.
  bool Stop() KIWI_EXCLUDES(mu_);
  bool stopping() const { return stopping_.load(); }
  bool has_peers() const { return peers_ != nullptr; }

  // Runs `change` under the lock, after passing any missed ticks to the core, and then processes
  // the resulting Readys.
  void Update(FunctionRef<void(Core&)> change) KIWI_EXCLUDES(mu_);
  // Runs `look` under the lock. The membership passed to it includes at least all applied
  // membership changes.
  void Inspect(FunctionRef<void(const Core&, const Membership&)> look) const KIWI_EXCLUDES(mu_);
  void Dispatch(const PendingActions& actions) KIWI_EXCLUDES(mu_);
  NodeId leader() const { return leader_.load(std::memory_order_acquire); }
  // Returns true if clients should not wait for a leader, because this node lost its last one more
  // than leader_wait_ms ago, and NodeOptions::fail_fast is on.
  bool fails_fast() const {
    return leader() == kNoNode && parts_.clock->MonotonicNs() >= fail_fast_at_ns_.load();
  }
  ClusterStats stats() const KIWI_EXCLUDES(mu_);
  // Describes the two leaders of one term that this node has heard from in the last few seconds.
  // Returns an empty string if there were none.
  std::string second_leader() const KIWI_EXCLUDES(mu_);
  // Returns the longest commit latency among the sampled entries since the last call.
  int64_t TakeSlowestCommitNs() { return slowest_commit_ns_.Take(); }

  // --- Inputs of the core ---
  // Passes the due ticks to the core, and batches the proposals for which the log thread has no
  // time. Returns true if a checkpoint must be written because a follower needs a newer snapshot,
  // but only once for each needed index.
  bool Tick() KIWI_EXCLUDES(mu_);
  // Returns the time until Tick is due, which holds as long as Parts::on_activity is not called.
  int64_t NsUntilDeadline() const KIWI_EXCLUDES(mu_);
  // Shows the HoldMonitor that this node runs. Returns true if followers hold read leases, and the
  // call must then be repeated after HoldMonitor::kPulseNs.
  bool WatchLeases() KIWI_EXCLUDES(mu_);
  // Only passes the message to the core. Nothing is published, sent or written until the next
  // Ready is taken, so for peers and readers the message arrives only then. The caller must call
  // ProcessSteps or Node::Kick soon, once for all the messages that it has received.
  void Step(Message&& message) KIWI_EXCLUDES(mu_);
  bool has_steps() const { return has_steps_.load(std::memory_order_relaxed); }
  void ProcessSteps() KIWI_EXCLUDES(mu_) {
    Update([](Core&) {});
  }
  // Offers a received snapshot to the core, along with the message that announced it. Calls
  // stage->NotTaken() if the core declines.
  Status OfferSnapshot(Message message, std::unique_ptr<SnapshotStage> stage) KIWI_EXCLUDES(mu_);
  // Calls the waiter once a linearizable read may run on this node, or the wait has timed out.
  void AwaitRead(ReadWaiter* waiter) KIWI_EXCLUDES(mu_);
  // Leaves the cluster permanently. Afterwards the node knows no leader. It does not vote,
  // acknowledge, commit, propose or serve linearizable reads, but it still applies committed
  // entries and writes checkpoints. May be called before Open, but not from a method of Peers.
  //
  // Requests that wait for a leader keep waiting until RefuseClients or their deadline, so that the
  // host can first record the reason that they will be given.
  void Retire() KIWI_EXCLUDES(mu_);
  bool retired() const { return retired_.load(); }
  // Fails all waiting reads and all queued or forwarded proposals. Call when no other node will
  // answer them.
  void RefuseClients() KIWI_EXCLUDES(mu_);
  // See Core::ProposeConfChange. The change takes effect when its entry, at the returned index, is
  // applied. It is lost if an entry of another term replaces that entry.
  Result<ProposeResult> ProposeConfChange(const ConfChange& change) KIWI_EXCLUDES(mu_);
  // Takes a turn without owning the log: forwards or appends the queued proposals, and processes
  // the Readys. Leaves the write, and all large batches, to the log's owner, and wakes the log
  // thread if there is no owner. The caller must apply the committed entries. Does not block.
  void TurnWithoutLog() KIWI_EXCLUDES(mu_);

  // --- For the log's owner only ---
  // Batches proposals and returns the next write, which may be empty. Returns null if the limits
  // leave work undone. The write stays valid until OnPersisted.
  LogWork* TakeLogWork(const WorkLimits& limits) KIWI_EXCLUDES(mu_);
  bool HasLogWork() const KIWI_EXCLUDES(mu_);
  void OnPersisted(LogWork& work, bool caller_applies) KIWI_EXCLUDES(mu_);

  // --- Health of the log ---
  // Return the index up to which this node's own log has the committed entries, written or synced.
  // The applied index may be higher. Neither value ever falls.
  LogIndex stored_index() const { return stored_index_.load(std::memory_order_acquire); }
  LogIndex synced_index() const {
    // Read this first. Until it covers an index, the writer may count a replaced entry there.
    const LogIndex stored = stored_index();
    return std::min(stored, parts_.writer->synced());
  }
  // Returns Core::committed_before_start, or kNoLimit while that is unknown.
  LogIndex committed_before_start() const { return committed_before_start_.load(); }
  // An error makes the node refuse writes, and an ok status makes it accept them again.
  void SetStorageStatus(const Status& status) KIWI_EXCLUDES(mu_);
  Status storage_status() const KIWI_EXCLUDES(mu_);
  bool storage_failed() const { return storage_failed_.load(std::memory_order_acquire); }
  // Returns true if the log may have lost acknowledged entries. Stays true until this node has
  // caught up with a leader.
  bool log_maybe_truncated() const { return log_maybe_truncated_.load(); }

  // Returns true if committed entries wait for TakeCommitted.
  bool has_committed() const { return has_committed_.load(); }

  // --- For the applier only ---
  // Swaps the committed entries into `out`, which must be empty.
  void TakeCommitted(std::deque<Committed>* out) KIWI_EXCLUDES(mu_);
  // Notes Committed::queued_at of the next entry that the applier has taken and not begun, or 0.
  void NoteApplierBacklog(uint64_t queued_at) {
    backlog_since_.store(queued_at, std::memory_order_relaxed);
  }
  // Applies a membership change. Returns true if the change has removed this node.
  bool ApplyConfChange(const Entry& entry) KIWI_EXCLUDES(mu_);
  void OnSnapshotInstalled(const SnapshotMeta& meta) KIWI_EXCLUDES(mu_);
  // Tells the core that the entries up to `index` are applied or skipped. The caller must Dispatch
  // the result.
  PendingActions OnApplied(LogIndex index) KIWI_EXCLUDES(mu_);

  // Returns true if this node leads, or has heard from its leader within two heartbeats.
  bool HearsLeader(int64_t now_ns) const;

 private:
  uint32_t ApplyLagMs() const KIWI_REQUIRES(mu_);
  PendingActions ProcessReady() KIWI_REQUIRES(mu_);
  void TakeReady() KIWI_REQUIRES(mu_);
  void QueueCommitted(Entry&& entry) KIWI_REQUIRES(mu_);
  // Sends the messages, and clears the vector.
  void Send(std::vector<Message>& messages) KIWI_REQUIRES(mu_);
  bool Batch(bool inline_caller, bool owns_log) KIWI_REQUIRES(mu_);
  bool HasRoomForEntry() const KIWI_REQUIRES(mu_);
  bool SuitsInlineCaller(const LogWork& work) const;
  void NoteLeader() KIWI_REQUIRES(mu_);
  void NoteLogState() KIWI_REQUIRES(mu_);
  void BeginLeading() KIWI_REQUIRES(mu_);
  void BroadcastTime() KIWI_REQUIRES(mu_);
  int64_t CatchUpTicks() KIWI_REQUIRES(mu_);
  void SetMembership(const Membership& membership) KIWI_REQUIRES(mu_);
  void PublishLease() KIWI_REQUIRES(mu_);
  void NoteSecondLeader(const Status& status) KIWI_REQUIRES(mu_);
  bool participates() const { return !stopping() && !retired() && !held_.load(); }

  const NodeOptions& options_;
  const Parts parts_;
  Peers* peers_ = nullptr;
  std::atomic<uint64_t> backlog_since_{0};
  std::atomic<int64_t> leader_heard_ns_{0};
  std::atomic<bool> stopping_{false};
  std::atomic<bool> retired_{false};
  std::atomic<bool> held_{false};
  // These two are written under mu_.
  std::atomic<bool> has_steps_{false};
  std::atomic<bool> has_committed_{false};
  std::atomic<bool> storage_failed_{false};
  std::atomic<bool> log_maybe_truncated_{false};
  std::atomic<LogIndex> stored_index_{0};
  std::atomic<LogIndex> committed_before_start_{kNoLimit};
  std::atomic<NodeId> leader_{kNoNode};
  std::atomic<int64_t> fail_fast_at_ns_{INT64_MAX};
  metrics::Peak slowest_commit_ns_;

  mutable Mutex mu_;
  std::unique_ptr<Core> core_ KIWI_GUARDED_BY(mu_);
  Membership membership_ KIWI_GUARDED_BY(mu_);
  Ready ready_ KIWI_GUARDED_BY(mu_);  // Empty except in TakeReady.
  LogWorkBuilder log_work_ KIWI_GUARDED_BY(mu_);
  // True while a thread builds a batch, for which it may release mu_. No other may begin one then.
  bool batching_ KIWI_GUARDED_BY(mu_) = false;
  // True while a large batch waits for a thread that may copy it.
  bool large_batch_waits_ KIWI_GUARDED_BY(mu_) = false;
  uint64_t log_turn_tick_ KIWI_GUARDED_BY(mu_) = 0;  // when the log thread last took work
  std::deque<Committed> committed_ KIWI_GUARDED_BY(mu_);
  // The snapshot's data, set only during OfferSnapshot.
  std::shared_ptr<SnapshotStage> offered_ KIWI_GUARDED_BY(mu_);
  ClusterMeter meter_ KIWI_GUARDED_BY(mu_);
  HoldMonitor holds_ KIWI_GUARDED_BY(mu_);
  bool diverged_ KIWI_GUARDED_BY(mu_) = false;  // The value that NoteLogState last saw.
  std::string second_leader_ KIWI_GUARDED_BY(mu_);
  int64_t second_leader_until_ns_ KIWI_GUARDED_BY(mu_) = 0;
  Status storage_status_ KIWI_GUARDED_BY(mu_);
  Term term_ KIWI_GUARDED_BY(mu_) = 0;          // as last reported to the proposer
  Term leading_term_ KIWI_GUARDED_BY(mu_) = 0;  // last term in which this node may build entries
  LogIndex snapshot_requested_ KIWI_GUARDED_BY(mu_) = 0;
  int64_t tick_base_ns_ KIWI_GUARDED_BY(mu_) = 0;  // monotonic time of tick 0
  uint64_t ticks_ KIWI_GUARDED_BY(mu_) = 0;
  uint64_t time_message_tick_ KIWI_GUARDED_BY(mu_) = 0;  // when the next BroadcastTime is due
};

}  // namespace kiwi::raft
