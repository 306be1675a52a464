// Runs the core on real threads: batches proposals into entries, persists them, applies what is
// committed. Each part has one purpose and its own lock:
//
//   part           owns                                     used by
//   Node           the core, and what follows from a call   any thread, under core_mu_
//                  of it
//   Node           applying                                 any thread, under apply_mu_: a net loop
//                                                           if it is fast, else a worker
//   LogWriter      writing the log                          one owner at a time: whoever proposed,
//                                                           while syncs are quick, or the log thread
//   Checkpointer   when checkpoints are due; writing them   the applier begins them, a thread of its
//                                                           own writes them
//   Forwarder      writes on their way between nodes        the log's owner sends, the transport's
//                                                           thread receives
//   LogFetcher     long reads of the log for the core       a thread of its own
//
// The tick thread is the core's clock, and the transport's thread steps what other nodes send.
// Neither ever waits for the disk, so heartbeats go out whatever it does. core_mu_ is never held
// during I/O or apply.
//
// Each function that calls the core takes its Readys afterwards (TakeReadys). It sends the messages at once, leaves
// work for the log in next_work_, and committed entries in committed_. The log's owner and the applier take these.
#pragma once

#include <atomic>
#include <cstdint>
#include <deque>
#include <functional>
#include <limits>
#include <map>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <thread>
#include <vector>

#include "base/clock.h"
#include "base/may_block.h"
#include "base/mutex.h"
#include "base/random.h"
#include "metrics/peak.h"
#include "raft/core/core.h"
#include "raft/node/checkpointer.h"
#include "raft/node/cluster_meter.h"
#include "raft/node/entry_clock.h"
#include "raft/node/forwarder.h"
#include "raft/node/group_commit_delay.h"
#include "raft/node/log_fetcher.h"
#include "raft/node/log_writer.h"
#include "raft/node/node_options.h"
#include "raft/node/peers.h"
#include "raft/node/priority_throttle.h"
#include "raft/node/proposal.h"
#include "raft/node/read_queue.h"
#include "raft/node/state_machine.h"

namespace kiwi::raft {

// Holds the node's current stats, for RAFT.STATUS and INFO.
struct NodeStatus {
  NodeId id = kNoNode;
  NodeId leader = kNoNode;
  Role role = Role::kFollower;
  Term term = 0;
  LogIndex first_index = 0;
  LogIndex last_index = 0;
  LogIndex commit_index = 0;
  LogIndex applied_index = 0;
  LogIndex snapshot_index = 0;
  uint64_t log_bytes = 0;
  uint64_t entries_proposed = 0;
  uint64_t log_writes = 0;
  uint64_t log_syncs = 0;
  uint64_t checkpoints = 0;
  int64_t last_checkpoint_unix_ms = 0;
  bool checkpoint_running = false;
  bool checkpoint_ok = true;
  size_t proposals_waiting = 0;
  std::string storage_error;  // empty while the log takes writes
  Membership membership;
  std::vector<Core::PeerProgress> peers;  // of a leader
  uint64_t forwards_under_way = 0;
  bool log_maybe_truncated = false;  // CoreOptions::log_maybe_truncated, and not caught up yet
  bool log_identity_verified = true;
};

class Node {
 public:
  // Everything outlives the node. `applied`: what the state machine already holds.
  Node(const NodeOptions& options, Storage* log, std::function<Status()> resume_log,
       std::function<Status()> flush_log, StateMachine* machine, Clock* clock);
  ~Node();  // Stop()

  // schedule_apply(fast): asks for a call of ApplyCommitted soon, on a net loop or a worker if
  // fast, else on a worker. Called from any thread; may be called again before the first was
  // served.
  void SetScheduler(std::function<void(bool fast)> schedule_apply);
  // Before Start. Asked a few times a second, on a thread that may touch the disk: an error counts as
  // one of the log.
  void SetStorageCheck(std::function<Status()> check) { check_storage_ = std::move(check); }
  // Before Start; outlives the node's threads. Without it the node is a cluster of its own.
  void SetPeers(Peers* peers) {
    peers_ = peers;
    forwarder_.SetPeers(peers);
  }

  // Opens the core. The only voter of a cluster elects itself and applies its whole log before this
  // returns, so that it serves at once; that takes an election timeout if another node may still hold
  // a lease. kConfig: the log names others, and there are no peers.
  Status Start();
  // Fails what waits with kShutdown, lets what was proposed finish, syncs the log.
  void Stop();

  // --- any thread ---
  void Propose(Proposal* proposal);
  // In which order what waits goes into the log; as ProposalQueue.
  void SetScheduling(bool weighted, const ProposalQueue::Weights& weights) {
    queue_.SetScheduling(weighted, weights);
  }
  // Batches and writes the proposals, if the calling thread is the one to do it, and applies
  // it if that is fast. Call once after a round of Propose calls.
  void Kick(MayBlock may_block);
  // Leaves what was proposed to the log thread, which alone writes bulk proposals. For callers that have more to
  // propose: it takes what they bring meanwhile.
  void WakeLog() {
    if (!writer_.owned() || group_commit_delay_.Complete(queue_.size())) writer_.Wake();
  }
  // Applies what is committed, and begins a checkpoint that is due, for a bounded time: others may
  // commit as fast as this thread applies. A worker is asked for the rest. Where the thread may
  // not block, what is not fast or would have to wait for readers is left to a worker as well.
  void ApplyCommitted(MayBlock may_block);
  // A linearizable read may run now, at ReadTime(). Else AwaitRead.
  bool ReadAllowed() const {
    const int64_t until_ns = read_until_ns_.load(std::memory_order_acquire);
    if (until_ns == kAlways) return true;
    return until_ns != 0 && applied_index() >= commit_index_.load(std::memory_order_acquire) &&
           clock_->MonotonicNs() < until_ns;
  }
  // Calls the waiter once a linearizable read may run on this node, whatever its role.
  void AwaitRead(ReadWaiter* waiter) KIWI_EXCLUDES(core_mu_);
  // What is applied here contains all that was acknowledged more than so long ago, as far as is
  // known without asking. Else AwaitRead. By the monotonic clock of this node alone. Where it is
  // asked again and again, the proof is renewed in the background before it is too old.
  bool FreshWithin(int64_t staleness_ns) KIWI_EXCLUDES(core_mu_);
  EntryTime ReadTime() const { return entry_clock_.applied(); }
  // The replicated clock as it runs on between entries: what is due by it expires soon.
  EntryClock& running_clock() { return entry_clock_; }
  LogIndex applied_index() const { return applied_index_.load(std::memory_order_acquire); }
  // The cluster's, as far as this node knows.
  uint64_t feature_level() const { return feature_level_.load(std::memory_order_relaxed); }
  // Empty when writes are taken, else the reason (for the definite error kStorage).
  std::string storage_error() const KIWI_EXCLUDES(core_mu_);
  // How long the sync of the log that is under way has taken; 0: there is none.
  int64_t sync_age_ns() const { return writer_.sync_age_ns(); }
  // The longest since the last call: a write of the log, its sync included; and, on a leader, from
  // building an entry until it was committed (of the timed ones).
  int64_t TakeSlowestLogWriteNs() { return writer_.TakeSlowestNs(); }
  int64_t TakeSlowestCommitNs() { return slowest_commit_ns_.Take(); }
  bool storage_failed() const { return storage_failed_.load(std::memory_order_acquire); }
  NodeStatus GetStatus() const KIWI_EXCLUDES(core_mu_);
  ClusterStats GetStats() const KIWI_EXCLUDES(core_mu_);
  void SetReadMode(ReadMode mode) { read_mode_.store(mode); }
  FsyncMode fsync_mode() const { return writer_.mode(); }
  // A durable checkpoint as soon as possible. RequestCheckpoint returns at once; WaitCheckpoint
  // waits until one that was begun after the call is durable, or failed. A thread that may not block
  // leaves it to another one to begin it.
  void RequestCheckpoint(MayBlock may_block = MayBlock::kYes) KIWI_EXCLUDES(apply_mu_, core_mu_);
  // kAborted soon after given_up is set; the checkpoint goes on.
  Status WaitCheckpoint(const std::atomic<bool>& given_up) KIWI_EXCLUDES(apply_mu_, core_mu_);
  Status WaitCheckpoint() KIWI_EXCLUDES(apply_mu_, core_mu_) { return WaitCheckpoint(stopping_); }
  // Until the log begins behind index 1: a node that joins now gets a snapshot. kAborted soon after
  // given_up is set; the checkpoint goes on.
  Status CheckpointAndCompact(int64_t timeout_ms, const std::atomic<bool>& given_up)
      KIWI_EXCLUDES(apply_mu_, core_mu_);

  // --- the cluster; any thread ---
  NodeId id() const { return options_.core.id; }
  uint64_t incarnation() const { return options_.incarnation; }
  NodeId leader() const { return leader_.load(std::memory_order_acquire); }
  bool is_leader() const { return leader() == id(); }
  // Bulk proposals wait for a checkpoint that shortens the log. If it fails they do not: a full log refuses them.
  bool holds_bulk() const {
    return is_leader() && checkpoints_.log_crowded() && !checkpoints_.failed();
  }
  Membership membership() const KIWI_EXCLUDES(core_mu_);
  std::optional<Member> FindMember(NodeId id) const KIWI_EXCLUDES(core_mu_);
  // How many other members have the log up to `index` on their disks. Only the leader knows; any
  // other node says what must be so of an index that is committed. Index 0: those that are there.
  size_t ReplicasWith(LogIndex index) const KIWI_EXCLUDES(core_mu_) {
    return CountReplicas().With(index);
  }
  // The same of one moment for many indexes: asking for each would copy the progress each time.
  class Replicas {
   public:
    size_t With(LogIndex index) const;

   private:
    friend class Node;
    bool known_ = false;
    size_t assumed_ = 0;  // where it is not known
    size_t active_ = 0;
    std::vector<LogIndex> matches_;
  };
  Replicas CountReplicas() const KIWI_EXCLUDES(core_mu_);
  // The last committed entry that is on this node's disk. If it lies before `wanted`, a sync
  // follows within a second, also with raft.fsync no.
  LogIndex SyncedIndex(LogIndex wanted);
  bool log_on_disk() const { return options_.log_on_disk; }
  // Returns the same index of each other member that has told it on its present connection.
  Replicas CountSynced() const KIWI_EXCLUDES(core_mu_);
  // Asks the members that are not known to have synced the log up to `wanted`. Any node may ask.
  void AskSynced(LogIndex wanted) KIWI_EXCLUDES(core_mu_);
  // As Core::ProposeConfChange. The change holds once applied_index() has reached the result's index, unless an
  // entry of another term came there.
  Result<ProposeResult> ProposeConfChange(const ConfChange& change) KIWI_EXCLUDES(core_mu_);
  Status TransferLeadership(NodeId target) KIWI_EXCLUDES(core_mu_);
  // CoreOptions::log_maybe_truncated, until a leader has caught this node up, or an operator says that the log
  // is to be taken for what it is.
  bool log_maybe_truncated() const { return log_maybe_truncated_.load(); }
  void MarkLogComplete() KIWI_EXCLUDES(core_mu_);
  // What was written to the log so far is on the disk.
  Status SyncLog() { return log_->Sync(); }
  // Once it has stopped: all of the log is on the disk.
  bool stopped_clean() const { return stopped_clean_.load(); }
  // The cluster goes on without this node: it neither campaigns nor listens any more.
  void Retire() { retired_.store(true); }
  // False: the membership names another log under this node's id, or none yet. It may have lost what it
  // acknowledged, so that it neither votes nor acknowledges nor campaigns.
  bool log_identity_verified() const { return log_identity_verified_.load(); }
  // The cluster knows this log after all.
  void MarkLogIdentityVerified() { log_identity_verified_.store(true); }
  // The same for members whose cluster begins: once `first`, which names their logs, is durable. It may
  // be said again until log_used().
  void BeginCluster(const Membership& first) KIWI_EXCLUDES(core_mu_);
  // This node has voted or followed a leader with this log.
  bool log_used() const { return log_used_.load(std::memory_order_acquire); }
  // Hands the leadership to the peer that is furthest, if this node has it; waits until it is gone.
  void StepDown(int64_t timeout_ms) KIWI_EXCLUDES(core_mu_);

  // Refuses what clients of this node wait for now, because no other node answers it any more: reads, and
  // writes that are not proposed yet. Writes on their way to the leader end with kUnknown.
  void RefuseClients() KIWI_EXCLUDES(core_mu_);

  // --- from the peers; the transport's thread, and the snapshot transfer's ---
  void Step(Message message) KIWI_EXCLUDES(core_mu_);
  void OnUnreachable(NodeId peer) KIWI_EXCLUDES(core_mu_);
  void OnForward(NodeId from, std::string proposals) KIWI_EXCLUDES(core_mu_);
  void OnForwardAnswer(std::string_view answer) KIWI_EXCLUDES(core_mu_);
  // The stream to `peer` broke: what was forwarded on it may have arrived or not.
  void OnForwardDown(NodeId peer) KIWI_EXCLUDES(core_mu_);
  void OnForwardUp() KIWI_EXCLUDES(core_mu_);
  void OnTimeTold(NodeId from, int64_t leader_us) {
    if (from == leader()) entry_clock_.Heard(leader_us);
  }
  void OnSyncedTold(NodeId from, LogIndex index) KIWI_EXCLUDES(core_mu_);
  void ReportSnapshot(NodeId peer, bool success) KIWI_EXCLUDES(core_mu_);
  // A snapshot was received and is ready to be installed; the message is the one that offered it.
  // Whether the core takes it shows in applied_index(); a stage that it does not take is told so.
  Status SnapshotStaged(Message message, std::unique_ptr<SnapshotStage> stage)
      KIWI_EXCLUDES(core_mu_);
  // Of this node, in other nodes' logs: for the state machine.
  ForwardedProposals& forwarded() { return forwarder_.under_way(); }

 private:
  struct InFlight {  // an entry of ours, built and not yet committed
    Term term = 0;
    LogIndex index = 0;
    bool slow = false;
    bool timed = false;  // for some of its proposals
    LogTimes times;
    std::vector<Proposal*> proposals;
  };
  struct Committed {
    Entry entry;
    bool ours = false;
    InFlight origin;                       // if ours
    std::shared_ptr<SnapshotStage> stage;  // set: to be installed, there is no entry
    SnapshotMeta snapshot;
  };
  // What a call of the core has made to do for others, once core_mu_ is let go.
  struct PendingActions {
    bool log = false;
    bool apply = false;
    bool fast = true;
    std::vector<ReadQueue::Ready> reads;
    std::vector<ReadWaiter*> late_reads;
    Status read_error;  // the core could not read the log
  };

  void ApplyFor(int64_t budget_ns, MayBlock may_block) KIWI_EXCLUDES(core_mu_, apply_mu_);
  // Stop's end, once the log thread is gone.
  void FinishLog() KIWI_EXCLUDES(core_mu_);
  void FinishApplying() KIWI_EXCLUDES(core_mu_, apply_mu_);
  void LogThread();
  // Who owns the log. A proposer may be a net loop: it writes little, compacts nothing, and applies
  // what is committed itself, as whoever starts or stops the node does; else the scheduler is asked.
  enum class LogOwner : uint8_t { kLogThread, kCheckpointThread, kProposer, kLifecycle };
  // What is left when it returns is for the log thread.
  void DriveLog(LogOwner owner) KIWI_EXCLUDES(core_mu_);
  // These let go of the lock while they copy much. False: what waits is too large for a proposer.
  bool BatchProposals(bool by_proposer) KIWI_REQUIRES(core_mu_);
  // Fills batching_ from the queue.
  void TakeProposals(ProposalQueue::Bulk bulk) KIWI_REQUIRES(core_mu_);
  // `bytes`: of the records in batching_, which is not empty.
  void BuildEntry(size_t bytes) KIWI_REQUIRES(core_mu_);
  void ForwardToLeader(NodeId leader, size_t bytes) KIWI_REQUIRES(core_mu_);
  // Lets go of the lock for a long copy: heartbeats go on. The core may be another's afterwards.
  template <typename Copy>
  void Unlocked(const Copy& copy) KIWI_REQUIRES(core_mu_);
  void BlockBatching() KIWI_REQUIRES(core_mu_);
  void RefuseWaiting(ProposalError error) KIWI_REQUIRES(core_mu_);
  void RefuseRemote() KIWI_REQUIRES(core_mu_);
  // All that is under way to the leader is unknown. Locked: none is between being added and sent.
  void FailForwarded() KIWI_REQUIRES(core_mu_);
  struct Furthest {
    NodeId id = kNoNode;
    LogIndex match = 0;
  };
  Furthest FurthestPeer() const KIWI_REQUIRES(core_mu_);
  bool MembershipNamesLog() const KIWI_REQUIRES(core_mu_);
  void NoteLogUsed() KIWI_REQUIRES(core_mu_);
  bool Listens() const {
    return !stopping_.load() && !retired_.load() && log_identity_verified_.load();
  }
  void LeaveToHealthyDisk() KIWI_EXCLUDES(core_mu_);
  void OnEntriesFetched() KIWI_EXCLUDES(core_mu_);
  void TakeReadys() KIWI_REQUIRES(core_mu_);
  void TakeReady() KIWI_REQUIRES(core_mu_);
  void TakeSnapshot(Ready* ready) KIWI_REQUIRES(core_mu_);
  void SendAll(std::vector<Message>* messages) KIWI_REQUIRES(core_mu_);
  void OnSoftState(const SoftState& state) KIWI_REQUIRES(core_mu_);
  bool TakeSnapshotRequest() KIWI_REQUIRES(core_mu_);
  void AskReads() KIWI_REQUIRES(core_mu_);
  void RefreshReads() KIWI_EXCLUDES(core_mu_);
  void CatchUpTicks() KIWI_REQUIRES(core_mu_);
  void ApplyConfChange(const Entry& entry) KIWI_EXCLUDES(core_mu_);
  void TakeMembership(const Membership& membership) KIWI_REQUIRES(core_mu_);
  void InstallSnapshot(Committed& committed) KIWI_REQUIRES(apply_mu_);
  // TakeReadys, and what follows from them.
  PendingActions ProcessReady() KIWI_REQUIRES(core_mu_);
  void Dispatch(const PendingActions& actions) KIWI_EXCLUDES(core_mu_);
  // Until this node, the only voter, leads and has applied its log, or is not the only voter any more.
  Status ServeAlone() KIWI_EXCLUDES(core_mu_);
  void TickThread();
  bool BeginLeading() KIWI_REQUIRES(core_mu_);
  void TellTime() KIWI_REQUIRES(core_mu_);
  void ExpireWaiting(int64_t now_ns, PendingActions* actions) KIWI_REQUIRES(core_mu_);
  void Persisted(LogWork work) KIWI_EXCLUDES(core_mu_);
  void NoteSynced(const LogWork& work) KIWI_REQUIRES(core_mu_);
  // After a sync on the log thread: answers its clients, and waits for what they write next.
  void DelayForGroupCommit() KIWI_EXCLUDES(core_mu_);
  void NoteCommitted(InFlight* entry) KIWI_REQUIRES(core_mu_);
  void StorageFailed(const Status& status) KIWI_EXCLUDES(core_mu_);
  void RecoverStorage() KIWI_EXCLUDES(core_mu_);
  void PauseRecovery();
  void CompactLog() KIWI_EXCLUDES(core_mu_);
  LogIndex WantedByPeers() KIWI_EXCLUDES(core_mu_);
  bool LogWanted() KIWI_EXCLUDES(core_mu_);
  ProposalQueue::Bulk TakesBulk() const {
    return holds_bulk() ? ProposalQueue::Bulk::kLeave : ProposalQueue::Bulk::kTake;
  }
  void UpdateReadAllowed() KIWI_REQUIRES(core_mu_);
  void QueueCommitted(std::vector<Entry> entries) KIWI_REQUIRES(core_mu_);
  // False: it is for a thread that may wait. So below.
  bool ApplyOne(Committed& committed, MayBlock may_block) KIWI_REQUIRES(apply_mu_);
  bool MaybeBeginCheckpoint(MayBlock may_block) KIWI_REQUIRES(apply_mu_);
  // By this thread, or by one that the scheduler finds: somebody applies just now.
  void BeginCheckpointSoon() KIWI_EXCLUDES(apply_mu_, core_mu_);
  void LookForDueCheckpoint() KIWI_EXCLUDES(apply_mu_);
  // On the checkpoint thread: the log before it may go.
  Status CheckpointWritten(const SnapshotMeta& meta) KIWI_EXCLUDES(core_mu_);
  void FailAll(std::vector<Proposal*>* proposals, ProposalError error);

  const NodeOptions options_;
  Storage* const log_;
  LogFetcher fetcher_;  // the log as the core reads it
  const std::function<Status()> resume_log_;
  const std::function<Status()> flush_log_;
  std::function<Status()> check_storage_ = [] { return Status(); };
  StateMachine* const machine_;
  Clock* const clock_;
  std::function<void(bool)> schedule_apply_;
  Peers* peers_ = nullptr;
  // Of read_until_ns_: the only member needs no lease, nor a look at the commit index: nobody else has
  // acknowledged anything. The only voter beside learners needs the look.
  static constexpr int64_t kAlways = std::numeric_limits<int64_t>::max();
  static constexpr int64_t kWhileVotingAlone = kAlways - 1;

  std::atomic<bool> stopping_{false};
  std::atomic<bool> retired_{false};
  std::atomic<bool> log_identity_verified_{true};
  std::atomic<bool> log_used_{false};
  std::atomic<bool> log_maybe_truncated_{false};
  std::atomic<bool> stopped_clean_{false};
  std::atomic<int64_t> read_until_ns_{0};             // monotonic; 0: not now; or kAlways …
  std::atomic<LogIndex> commit_index_{0};             // at least what any message has told
  std::atomic<int64_t> fresh_ns_{ReadQueue::kNever};  // as ReadQueue's
  std::atomic<bool> refreshing_{false};  // asked for, at most once a tick while there is no answer
  std::atomic<NodeId> leader_{kNoNode};
  std::atomic<ReadMode> read_mode_;
  std::atomic<bool> batching_blocked_{false};  // waits for a leader, or for room on the way to it
  // Less urgent proposals wait until the applier has caught up.
  std::atomic<bool> lower_waits_{false};
  std::atomic<bool> storage_failed_{false};
  std::atomic<LogIndex> applied_index_{0};
  std::atomic<Term> applied_term_{0};
  std::atomic<uint64_t> feature_level_{kBaseFeatureLevel};  // of membership_
  std::atomic<uint64_t> entries_proposed_{0};
  metrics::Peak slowest_commit_ns_;
  EntryClock entry_clock_;
  ProposalQueue queue_;
  Forwarder forwarder_;
  Checkpointer checkpoints_;
  LogWriter writer_;
  GroupCommitDelay group_commit_delay_;

  mutable Mutex core_mu_;
  std::unique_ptr<Core> core_ KIWI_GUARDED_BY(core_mu_);
  Random random_ KIWI_GUARDED_BY(core_mu_);
  std::deque<InFlight> in_flight_ KIWI_GUARDED_BY(core_mu_);
  std::deque<Committed> committed_ KIWI_GUARDED_BY(core_mu_);
  PriorityThrottle throttle_ KIWI_GUARDED_BY(core_mu_);
  std::vector<Proposal*> batching_ KIWI_GUARDED_BY(core_mu_);
  size_t batching_lower_ KIWI_GUARDED_BY(core_mu_) = 0;  // bytes of the less urgent ones of them
  HardState pending_commit_ KIWI_GUARDED_BY(core_mu_);
  bool has_pending_commit_ KIWI_GUARDED_BY(core_mu_) = false;
  HardState written_hard_state_ KIWI_GUARDED_BY(core_mu_);
  Membership membership_ KIWI_GUARDED_BY(core_mu_);  // as of what is applied, or later
  // Of a log that no member has used yet: a restored backup brings a term with it.
  Term first_term_ KIWI_GUARDED_BY(core_mu_) = 0;
  Status storage_status_ KIWI_GUARDED_BY(core_mu_);
  LogIndex read_barrier_ KIWI_GUARDED_BY(core_mu_) = 0;  // applied at least this before reads
  bool was_leader_ KIWI_GUARDED_BY(core_mu_) = false;
  Term batching_term_ KIWI_GUARDED_BY(core_mu_) = 0;  // of the last BeginLeading
  bool diverged_ KIWI_GUARDED_BY(core_mu_) = false;   // the core said so last
  LogIndex snapshot_asked_ KIWI_GUARDED_BY(core_mu_) =
      0;  // Core::SnapshotWanted at the last request
  ClusterMeter meter_ KIWI_GUARDED_BY(core_mu_);
  LogWork next_work_ KIWI_GUARDED_BY(core_mu_);
  bool log_busy_ KIWI_GUARDED_BY(core_mu_) = false;  // work was taken and is not durable yet
  std::shared_ptr<SnapshotStage> staged_ KIWI_GUARDED_BY(core_mu_);    // offered to the core
  std::map<NodeId, LogIndex> peers_synced_ KIWI_GUARDED_BY(core_mu_);  // as they told
  ReadQueue reads_ KIWI_GUARDED_BY(core_mu_);
  int64_t tick_base_ns_ KIWI_GUARDED_BY(core_mu_) = 0;  // when tick 0 was
  uint64_t ticks_ KIWI_GUARDED_BY(core_mu_) = 0;
  bool campaigns_first_ KIWI_GUARDED_BY(core_mu_) = false;  // at the next tick
  int64_t blocked_since_ns_ KIWI_GUARDED_BY(core_mu_) = 0;  // no leader takes writes; 0: one does
  SnapshotMeta compact_to_ KIWI_GUARDED_BY(core_mu_);  // a durable checkpoint; index 0: none waits

  // The log owner's alone.
  LogWork failed_work_;  // kept while the storage is failed: written again once it is resumed
  std::atomic<bool> has_failed_work_{false};

  Mutex apply_mu_;
  std::atomic<bool> apply_wanted_{false};
  std::deque<Committed> applying_ KIWI_GUARDED_BY(apply_mu_);
  metrics::HistogramCell<metrics::CoarseBuckets> apply_times_;  // written under apply_mu_
  bool mid_entry_ KIWI_GUARDED_BY(apply_mu_) = false;  // a loop left the first of them half applied
  Checkpointer::Growth since_checkpoint_ KIWI_GUARDED_BY(apply_mu_);

  std::thread log_thread_;
  std::thread tick_thread_;
};

}  // namespace kiwi::raft
