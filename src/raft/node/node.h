// Runs the Raft core on real threads. Node only wires these parts together, and starts and stops
// them:
//
//   RaftDriver        owns the core, passes it ticks and messages, and distributes its Readys
//   Proposer          batches or forwards proposals, and settles them with the ProposalTracker
//   LogPersister      writes, compacts and recovers the log
//   ApplyScheduler    applies committed entries, and begins checkpoints (CheckpointScheduler)
//   ReadIndexTracker  decides when reads are linearizable
//   ReplicaProgress   counts the members that have a write
//   PoisonResolver    gets the cluster past a record that no node can apply
//   ProgressWatch     judges whether the log makes progress, here and on a quorum
//   Handover          passes the leadership on
//
// The tick thread and the transport's thread never wait for a write or a sync, so a stalled disk
// delays no heartbeats.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "base/function_ref.h"
#include "base/metrics/report.h"
#include "base/runtime/future.h"
#include "base/runtime/runtime.h"
#include "base/runtime/service.h"
#include "base/thread.h"
#include "raft/node/apply_scheduler.h"
#include "raft/node/handover.h"
#include "raft/node/log_fetcher.h"
#include "raft/node/log_persister.h"
#include "raft/node/poison_resolver.h"
#include "raft/node/progress_watch.h"
#include "raft/node/proposer.h"
#include "raft/node/raft_driver.h"
#include "raft/node/replica_progress.h"

namespace kiwi::raft {

// Statistics on damage to the node's files, updated by the code that checks them. Thread-safe.
struct DamageStats {
  std::atomic<uint64_t> found{0};     // damage found since the start
  std::atomic<uint64_t> scrubs{0};    // complete passes over all files
  std::atomic<bool> unhealed{false};  // A damaged file is still in use.
};

// The node's current state, for RAFT.STATUS and INFO.
struct NodeStatus {
  NodeId id = kNoNode;
  NodeId leader = kNoNode;
  Role role = Role::kFollower;
  Term term = 0;
  LogIndex first_index = 0;
  LogIndex last_index = 0;
  Term last_term = 0;
  LogIndex commit_index = 0;
  LogIndex applied_index = 0;
  LogIndex checkpoint_index = 0;
  uint64_t log_bytes = 0;
  uint64_t entries_proposed = 0;
  uint64_t log_writes = 0;
  uint64_t log_syncs = 0;
  uint64_t checkpoints = 0;
  int64_t last_checkpoint_unix_ms = 0;
  int64_t replay_ns = 0;  // See CheckpointScheduler::Stats.
  bool checkpoint_running = false;
  bool checkpoint_ok = true;
  size_t proposals_waiting = 0;
  std::string storage_error;  // empty while the log accepts writes
  Membership membership;
  std::vector<Core::PeerProgress> peers;  // empty unless leader
  uint64_t forwarded_bytes = 0;
  bool log_maybe_truncated = false;
  bool diverged = false;   // This node has committed entries that its leader lacks.
  bool stuck = false;      // A poison record has stopped the applier (poison_tracker.h).
  bool repairing = false;  // The node has lost data or has a damaged file.
  uint64_t damage_found = 0;
  uint64_t scrubs = 0;
};

// Any thread may call the methods after Open, unless they say otherwise.
class Node {
 public:
  // The pointers must outlive the node. For `resume_log` and `flush_log`, see LogPersister::Parts.
  Node(const NodeOptions& options, Storage* log, std::function<Status()> resume_log,
       std::function<Status()> flush_log, StateMachine* machine, Clock* clock);
  ~Node() { Stop(); }

  // Sets the callback that schedules the applier; call before Open. `schedule_apply(fast)` must
  // arrange for ApplyCommitted to run on a worker, or on a net loop if `fast` is true. Any thread
  // may invoke the callback, even while an earlier request is still pending.
  void SetScheduler(std::function<void(bool fast)> schedule_apply) {
    schedule_apply_ = std::move(schedule_apply);
  }
  // Sets RaftDriver::Parts::has_listeners; call before Open. A follower with listeners learns of
  // each commit at once.
  void SetListenerCheck(std::function<bool()> check) { has_listeners_ = std::move(check); }
  // Sets the callback that runs after each change of leader(); call before Open. It runs on any
  // thread, under the driver's lock, until Stop has returned. It must not block or call the node.
  void SetLeaderCallback(std::function<void()> on_leader) { on_leader_ = std::move(on_leader); }
  // Must be called before Open, except on a standalone node. `peers` must outlive the node's
  // threads.
  void SetPeers(Peers* peers);

  // Opens the core and starts the threads. Returns kConfig if the log names other members but
  // SetPeers was not called. Call ServeAlone next.
  Status Open();
  // If this node is the sole voter, waits until it has elected itself and applied its whole log,
  // unless a poison record stops it. The election waits for an election timeout if another node may
  // hold a lease. Returns false if `patience_ms` has passed first; the caller must then call this
  // again.
  Result<bool> ServeAlone(int64_t patience_ms);
  // Fails queued proposals with kShutdown, finishes the appended ones if it can, and syncs the log.
  // Other committed entries may stay unapplied until the next start.
  // A running checkpoint continues. Idempotent.
  void Close();
  // Shortens the next start with a checkpoint, as CheckpointScheduler::Finish describes, and then
  // calls Stop. Call this after Close, once no other thread applies entries. A failure is only
  // logged, because the log has all entries.
  void StopWithCheckpoint(int64_t patience_ms, FunctionRef<bool()> hurried);
  // Calls Close, and cancels the running checkpoint. Idempotent.
  void Stop();
  // Returns true if Close has synced the whole log.
  bool stopped_clean() const { return stopped_clean_.load(); }

  // --- Writes ---
  // Queues a proposal. After queuing one or more, call Kick or WakeLog once to have them written.
  void Propose(Proposal* proposal) { proposer_.Propose(proposal); }
  void Kick(MayBlock may_block) { persister_.Kick(may_block); }
  void WakeLog() { persister_.Wake(); }
  // Only for the tasks that SetScheduler's callback queues. A wait applies entries by itself.
  void ApplyCommitted(MayBlock may_block) { applier_.ApplyCommitted(may_block); }
  bool storage_failed() const { return driver_.storage_failed(); }
  // Returns true while disk or log space is so low that writes that add data are refused.
  bool short_of_space() const {
    return checkpoints_.disk_full() || (checkpoints_.failed() && checkpoints_.log_crowded()) ||
           cold_store_failed();
  }
  // Whether the state machine cannot move data out of memory, which counts as short_of_space.
  bool cold_store_failed() const { return cold_store_failed_.load(std::memory_order_relaxed); }
  void set_cold_store_failed(bool failed) { cold_store_failed_ = failed; }
  // Returns the reason for storage_failed or short_of_space, or an empty string.
  std::string storage_error() const;

  // --- Replication ---
  // Implements SnapshotHost::ProvideCheckpoint.
  Status ProvideCheckpoint(LogIndex index);
  // Returns true while a log in memory is full of entries that wait for the applier. The node must
  // then take no more entries from its leader, which sends them again later.
  bool backlogged() const {
    return !options_.log_on_disk && checkpoints_.log_full() &&
           applied_index() < reads_.commit_index();
  }

  // --- Reads ---
  // Returns true if a linearizable read may run now, at ReadTime(). Otherwise call AwaitRead.
  bool ReadAllowed() const { return reads_.ReadAllowed(); }
  // Returns true if this node leads without the lease that raft.read-mode asks for.
  bool lease_missing() const { return is_leader() && reads_.lease_missing(); }
  // Returns true if this node is the only member, and has applied its log.
  bool alone() const { return reads_.alone(); }
  void AwaitRead(ReadWaiter* waiter) { driver_.AwaitRead(waiter); }
  // Completes once a linearizable read may run, or with kBusy if the node refuses the read.
  runtime::Future<Status> ReadBarrier();
  // Returns true if this node has applied all writes that were acknowledged more than
  // `staleness_ns` ago. May send a ReadIndex request in the background, so that later calls can
  // return true as well.
  bool FreshWithin(int64_t staleness_ns);
  // Returns true if this node's lease lets a linearizable read of `slots` run now; no slots stand
  // for the whole state. The result holds for one request, which must have arrived, and must use
  // ReceivedTimeMs.
  bool LeaseCovers(HashSlots slots);
  // Returns the timestamp of the newest entry in the log. Keys that expire by then are due.
  int64_t ReceivedTimeMs() const { return reads_.lease().newest_ms(); }
  // Stops asking for read leases. Returns the monotonic time until which this node should keep
  // acknowledging entries, so that no write waits for its last lease.
  int64_t StopLeasing();
  void SetReadOptions(const NodeOptions& changed) { reads_.SetOptions(changed); }
  EntryTime ReadTime() const { return entry_clock_.applied(); }
  // Returns the replicated clock, which keeps running between entries.
  EntryClock& running_clock() { return entry_clock_; }

  // --- State ---
  const NodeOptions& options() const { return options_; }
  NodeId id() const { return options_.core.id; }
  uint64_t disk_id() const { return options_.disk_id; }
  NodeId leader() const { return driver_.leader(); }
  bool is_leader() const { return leader() == id(); }
  LogIndex applied_index() const { return applied_.index(); }
  Term applied_term() const { return applied_.term(); }
  uint64_t feature_level() const { return applied_.feature_level(); }
  uint64_t checkpoints_done() const { return checkpoints_.stats().done; }
  Membership membership() const;
  std::optional<Member> FindMember(NodeId id) const;
  NodeStatus GetStatus() const;
  ClusterStats GetStats() const;
  // Adds the node's INFO fields and metrics. Until the first checkpoint, checkpoint_last_time is
  // `started_unix_ms`.
  void AddStats(int64_t started_unix_ms, metrics::Report& out);

  // --- Parts ---
  // Makes the deadlines of every wait for this node or its cluster. Wait only after Open.
  runtime::Runtime& runtime() { return runtime_; }
  RaftDriver& driver() { return driver_; }
  Proposer& proposer() { return proposer_; }
  const Proposer& proposer() const { return proposer_; }
  LogPersister& persister() { return persister_; }
  ApplyScheduler& applier() { return applier_; }
  CheckpointScheduler& checkpoints() { return checkpoints_; }
  ReplicaProgress& replicas() { return replicas_; }
  const ProgressWatch& progress() const { return progress_; }
  Handover& handover() { return handover_; }
  PoisonResolver& poison() { return poison_; }
  const PoisonResolver& poison() const { return poison_; }
  DamageStats& damage() { return damage_; }
  LogWriter& log_writer() { return writer_; }
  const LogWriter& log_writer() const { return writer_; }

 private:
  void RunTicks();
  void ObserveProgress();
  // Sleeps for a tick, and watches the read leases meanwhile. An idle node sleeps until the core's
  // next deadline instead. Returns false once the node stops.
  bool AwaitTick();
  // Sends the ReadIndex request that may be due. Returns false for kStale.
  bool KeepFresh(ReadIndexTracker::Freshness freshness);

  const NodeOptions options_;
  Storage* const log_;
  std::function<void(bool)> schedule_apply_;
  std::function<bool()> has_listeners_ = [] { return false; };
  std::function<void()> on_leader_ = [] {};
  Peers* peers_ = nullptr;
  std::atomic<bool> stopped_clean_{false};
  std::atomic<bool> cold_store_failed_{false};
  DamageStats damage_;
  ProgressWatch progress_;

  runtime::Runtime runtime_;
  LogFetcher fetcher_;
  EntryClock entry_clock_;
  AppliedState applied_;
  CheckpointScheduler checkpoints_;
  LogWriter writer_;
  ReadIndexTracker reads_;
  Proposer proposer_;
  RaftDriver driver_;
  PoisonResolver poison_;
  ApplyScheduler applier_;
  LogPersister persister_;
  ReplicaProgress replicas_;
  Handover handover_;
  runtime::Service tick_thread_{"kiwi-tick"};
};

}  // namespace kiwi::raft
