// The Raft core: a deterministic state machine without I/O, threads or a clock. It takes ticks,
// messages and proposals, and returns a Ready. Not thread-safe: the host serialises all calls.
//
// The host does the following for each Ready (dissertation 10.2.1: write to disk while sending):
//   1. send ready.messages now;
//   2. give {snapshot, entries, hard_state} to storage as ONE atomic batch, numbered ready.number;
//   3. apply ready.committed_entries in order (for kConfChange: ApplyConfChange);
//   4. call Advance(ready.number): the core may create the next Ready, even before the batch is
//      durable;
//   5. once the batch is durable, call OnPersisted(ready.number), and only then send
//      ready.messages_after_persist. The leader's own acknowledgement is such a message, too, and
//      stays inside the core.
//
// Step 3 does not wait for step 5, so the state machine may be ahead of this node's disk. Whatever
// the host stores or promises about its own disk must stay within StoredCommit().
//
// The class is split over these files:
//   core.cc          creation, roles, time           election.cc     pre-vote, vote, transfer
//   step.cc          incoming messages               replication.cc  appends, commit, snapshots
//   read_index.cc    reads and the lease             membership.cc   configuration changes
//   read_lease.cc    leases that let followers read locally
//   ready.cc         work for the host, persistence, application
//   recovery.cc      a node that may have lost acknowledged entries, its term or its vote
//   divergence.cc    committed entries that the leader does not have
//   state_trust.cc   a state machine that the host has found to be wrong
#pragma once

#include <array>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/random.h"
#include "base/status.h"
#include "raft/core/message.h"
#include "raft/core/progress.h"
#include "raft/core/quorum.h"
#include "raft/core/raft_log.h"
#include "raft/core/ready.h"
#include "raft/core/ring.h"
#include "raft/core/storage.h"
#include "raft/core/types.h"

namespace kiwi::raft {

// Upper limit, in real time, on a follower's promise to its leader to stay out of elections
// (read_index.cc). A restarted node has forgotten its promise, so it waits this long to be safe.
// For that reason the value is not configurable, and later builds must not lower it. It equals the
// default election timeout minus the default clock drift.
inline constexpr uint64_t kPromiseMsMax = 450;

// Upper limit, in real time, on a follower's read lease (read_lease.cc).
inline constexpr uint64_t kReadLeaseMsMax = 100;

// All nodes of a cluster must agree on check_quorum. The other options may differ.
struct CoreOptions {
  NodeId id = kNoNode;
  int64_t tick_ms = 50;
  // Maximum deviation of this node's clock rate from real time.
  int clock_drift_percent = 0;
  // Each election timeout is chosen at random from [election_ticks, election_ticks_end()). Shorter
  // timeouts are used after the connection to the leader has broken.
  int election_ticks = 10;
  int election_ticks_max = 0;  // 0 means twice election_ticks.
  // Heartbeat interval for up to eight nodes. Larger clusters use longer intervals, up to half of
  // election_ticks.
  int heartbeat_ticks = 1;
  bool pre_vote = true;
  bool check_quorum = true;
  uint64_t max_message_bytes = 1 << 20;           // entry bytes in one append
  size_t max_inflight_messages = 256;             // per follower in replicate state
  uint64_t max_inflight_bytes = 64ULL << 20;      // per follower
  uint64_t max_uncommitted_bytes = 256ULL << 20;  // further proposals get kBusy
  uint64_t max_committed_bytes = 16ULL << 20;     // limit on committed bytes in one Ready
  // Limit on the entries that wait for this node's disk. Beyond it, a follower asks for no more.
  // At twice the limit it discards those that still arrive, and a leader refuses proposals.
  uint64_t max_unpersisted_bytes = 64ULL << 20;
  // Limits on the durable entries that are cached in memory for the applier and for slightly
  // lagging followers.
  uint64_t max_tail_bytes = 1 << 20;
  size_t max_tail_entries = 1024;
  LogIndex applied = 0;  // the state machine's applied index at start
  // True if the log may have lost acknowledged entries at its end, although the term and vote are
  // intact. The node then neither votes nor campaigns until it has received those entries from a
  // leader again. Ignored if the stored membership names this node as the only voter; if that
  // membership may be outdated, set vote_maybe_lost instead.
  bool log_maybe_truncated = false;
  // True if any stored state may be lost or outdated: term, vote, membership, entries or snapshot.
  // The remaining log must be a prefix, possibly empty, of a log that the node once had. This has
  // all the effects of log_maybe_truncated, even on a sole voter. In addition, the node
  // acknowledges nothing until a leader has proved that there is no leader with a higher term.
  bool vote_maybe_lost = false;
  uint64_t random_seed = 1;
  // Returns the payload, possibly null, of the first entry that this node appends on becoming
  // leader. That entry precedes all proposals and reads of the term. Must not block or call the
  // core.
  std::function<Payload()> term_entry = [] { return Payload(); };

  int election_ticks_end() const {
    return election_ticks_max != 0 ? election_ticks_max : 2 * election_ticks;
  }
  // Returns the minimum real duration of a tick, allowing for a fast clock.
  uint64_t shortest_tick_us() const {
    return static_cast<uint64_t>(tick_ms * 10 * (100 - clock_drift_percent));
  }
};

// Whether the host believes that the data in its state machine are correct.
enum class StateTrust : uint8_t {
  kTrusted,
  kDistrusted,  // The node does not campaign. It still stores entries and votes.
  kReplace,     // The node also requests a snapshot, and is kDistrusted after installing it.
};

class Core {
 public:
  // `log` must outlive the core. Initial members must either start with the same stored Membership,
  // or have no roles and an empty log. A node without a role (neither voter nor learner) grants
  // votes but never campaigns, and needs a snapshot before it can accept entries. A node that has
  // lost its log must rejoin as a learner with a new disk id, because the leader still counts the
  // old log's acknowledgements.
  //
  // Returns kCorruption if the stored state is inconsistent, kConfig for invalid options, or the
  // error from reading the log.
  static Result<std::unique_ptr<Core>> Create(const CoreOptions& options, const LogReader* log);

  // Call once per tick of the host's monotonic clock. If the host was paused, report the missed
  // ticks before making any other call, because leases are measured in ticks.
  //
  // `count` > 1 reports such a pause. The whole pause counts against leases. At most one heartbeat
  // interval of it counts against the election and quorum timeouts, because messages from peers may
  // still be waiting to be read.
  void Tick(uint64_t count = 1);
  // Returns how many ticks the host may pass in one call without delaying a timer. Returns 0 unless
  // the node is quiescent: it leads or hears its leader, and nothing waits for a commit, a transfer
  // or a lease. Any input may end that.
  int QuiescentTicks() const;
  // Starts an election at once, without waiting for the timer. In a cluster with one voter, the
  // node elects itself as soon as its vote is durable. Returns kFailedPrecondition if this node is
  // not a voter, or is recovering lost entries. Returns kBusy if a committed membership change is
  // not applied yet, or if the current leader may hold a lease (never the case in a cluster that
  // has always had one voter).
  Status Campaign();
  // Appends an entry. Returns kNotLeader unless this node leads, and also during a leadership
  // transfer. Returns kBusy, and appends nothing, if too many bytes are uncommitted or not durable.
  Result<ProposeResult> Propose(Payload data);
  // Returns the status that Propose would return now for a payload of this size.
  Status CanPropose(uint64_t bytes) const;
  // Appends a membership change. Returns kNotLeader unless this node is the leader. Returns kBusy
  // if no entry of this term is committed yet, or if another change is pending. Also returns kBusy
  // while followers hold read leases; the leader then stops granting them, so that a retry within
  // an election timeout succeeds. Returns kInvalidArgument if the change is invalid, for example
  // because no voter would remain.
  Result<ProposeResult> ProposeConfChange(const ConfChange& change);
  // Call for each kConfChange entry of a Ready, in order, before calling OnApplied for that entry.
  // Returns the resulting configuration, which the host must persist with the next batch. Has no
  // effect if the configuration already includes the change (it is replayed after a restart, or
  // covered by a snapshot).
  Result<Membership> ApplyConfChange(const ConfChange& change);
  // Handles a peer's message. If the message is malformed or contradicts this node's state, ignores
  // it and returns kInvalidArgument. If it comes from a second leader of this node's term, which
  // means that a member runs on an older copy of its disk, ignores it and returns kCorruption.
  Status Step(Message message);
  // Starts a linearizable read and returns its token. A later Ready lists the token in read_states
  // or read_tokens_dropped. Returns kNotLeader if no leader is known. With `wants_lease`, a
  // follower also asks for a read lease.
  Result<uint64_t> ReadIndex(bool wants_lease = false);
  // Returns false if this node must drop its read lease. It must also do so when its term changes.
  bool MayHoldLease() const;
  // While enabled, a holder reports entries before they are durable, so that commits do not wait
  // for its disk. All members must know MessageType::kReceipt.
  void SetReceipts(bool on) { receipts_ = on; }
  // Entries that a quorum has, but that wait for the holder of a read lease.
  struct HeldCommit {
    LogIndex index = 0;  // the last such entry, or 0
    NodeId holder = kNoNode;
  };
  HeldCommit held_commit() const { return held_commit_; }
  // True if every read lease that this node has granted has expired.
  bool LeasesDrained() const { return hold_end_ == 0; }
  // True if a linearizable read may be served at committed() without asking other nodes: this node
  // is the leader, has committed an entry of its term, and holds a lease. A sole voter always holds
  // a lease.
  bool LeaseReadAllowed() const;
  // While enabled, a leader with a lease answers followers' reads without asking a quorum.
  void SetLeaseReads(bool on) { lease_reads_ = on; }
  // Returns the tick (counted from Create) at which LeaseReadAllowed becomes false unless further
  // messages arrive. Returns 0 if it is already false, and kNoLimit while this node is the only
  // voter.
  uint64_t LeaseEndTick() const;
  // Lets a sole voter serve reads even though it cannot write a vote or an entry to disk. Commits
  // the durable entries up to the next membership change, and grants this node a lease. Call again
  // after that change is applied. Does nothing while another node could be the leader.
  void CommitAlone();
  // Starts a transfer. The leader keeps accepting proposals until all read leases have expired.
  Status TransferLeadership(NodeId target);
  // Makes a leader a follower that lets the other voters campaign first, for several election
  // timeouts. Unlike a transfer, this needs no message to arrive. Does nothing on other nodes.
  void Resign();
  // True if a transfer has failed after its target was told to campaign. This leader then has no
  // lease for the rest of its term.
  bool lease_forfeited() const { return lease_void_ && transferee_ == kNoNode && !votes_alone(); }
  // If lease_forfeited(), starts an election as a transfer to this node would.
  void RenewTerm();
  // Reports that the connection to `id` broke, or that a message to it was dropped. If this node is
  // the leader, it goes back to probing `id`. If `id` is the leader, this node campaigns a short
  // random time after the leader's lease must have expired, unless it hears from a leader first.
  void ReportUnreachable(NodeId id);
  // Reports the result of a kSnapshot message: `success` is true once `id` has the snapshot, and
  // false if the transfer was abandoned. The host must report every snapshot, because until it
  // does, the leader sends only heartbeats to `id`.
  void ReportSnapshot(NodeId id, bool success);
  // Sets whether the state machine is trusted. A distrusted leader keeps leading until the host
  // transfers leadership.
  void SetStateTrust(StateTrust trust) { state_trust_ = trust; }
  // Reports that the stored state was an older copy, with the effects of
  // CoreOptions::vote_maybe_lost. Requires that has_led() is false.
  void LoseVote();
  // Permanently makes this node a follower without a leader. The node ignores all messages and
  // commits nothing more, but its Readys still deliver the entries that are already committed.
  void Retire();
  // Commits the whole durable log after Retire. Safe only once a disaster recovery has ended this
  // node's Membership::generation, so that no leader can replace those entries.
  void CommitRetired();

  bool HasReady() const;
  // `ready` must be new or cleared. A host that reuses it allocates nothing.
  void TakeReady(Ready* ready);
  Ready TakeReady() {
    Ready ready;
    TakeReady(&ready);
    return ready;
  }
  void Advance(uint64_t ready_number);
  // Reports that all Readys up to this one are durable. Late and repeated calls are harmless:
  // entries that have been replaced since that Ready are not acknowledged.
  void OnPersisted(uint64_t ready_number);
  // Sets whether Readys deliver committed entries that are not durable here. They do by default.
  void SetAppliesUnpersisted(bool on) { applies_unpersisted_ = on; }
  // Reports that the state machine has applied everything up to `index`.
  void OnApplied(LogIndex index);
  // Reports that the entries for which LogReader::Entries returned kBusy can now be read. They must
  // stay readable at least during this call and the next Ready.
  void OnEntriesFetched();

  NodeId id() const { return options_.id; }
  Role role() const { return role_; }
  NodeId leader() const { return leader_; }
  Term term() const { return term_; }
  LogIndex commit_index() const { return commit_; }
  LogIndex applied_index() const { return applied_; }
  // Returns the index up to which this node's own storage has the committed entries. After it, the
  // storage may hold entries that were replaced. Returns 0 while a snapshot is being stored.
  LogIndex StoredCommit() const;
  // True if this node cannot keep up with the commits until its disk finishes a write.
  bool WaitsForDisk() const;
  // Returns an index that covers all entries that were committed before Create. Returns nullopt
  // until this node has committed an entry as leader, or a leader has answered its ReadIndex.
  std::optional<LogIndex> committed_before_start() const { return committed_before_start_; }
  LogIndex last_index() const { return log_.LastIndex(); }
  LogIndex first_index() const { return log_.FirstIndex(); }
  const Membership& membership() const { return conf_; }
  // Returns the index of the newest membership change in the log, whether it is applied or not.
  LogIndex last_change_index() const;
  // True if this node has been the leader since Create.
  bool has_led() const { return own_from_ != 0; }
  // True while this node is recovering lost entries (recovery.cc). A recovery begins at start
  // (CoreOptions::log_maybe_truncated or vote_maybe_lost), or when a heartbeat shows that
  // acknowledged entries are missing. It ends once they are durable again. Until then the host must
  // remember this flag across restarts.
  bool log_maybe_truncated() const { return recovery_.has_value(); }
  // True while this node is recovering, and may have lost its term and vote as well as entries.
  bool vote_maybe_lost() const { return recovery_ && recovery_->vote_lost; }
  // True while this node has committed entries that its leader lacks (divergence.cc).
  bool diverged() const { return diverged_; }
  // Returns the log index that a new snapshot must cover because a follower is waiting for it, or 0
  // if no follower needs a new snapshot.
  LogIndex SnapshotWanted() const;
  // Returns true if `follower`, which has reported the commit index `commit`, gets from there to
  // the end of the log only through a snapshot, or may have done so since.
  bool NeedsSnapshot(NodeId follower, LogIndex commit) const;
  // The first error from reading the log, or ok. After an error, Readys deliver no more committed
  // entries. The host must either stop the node, or call ReadAgain once the log may be readable.
  const Status& error() const { return error_; }
  void ReadAgain();

  struct PeerProgress {
    NodeId id;
    LogIndex match;
    LogIndex next;
    std::string state;     // "probe", "replicate", "snapshot", "diverged"
    bool recently_active;  // answered within the last one to two election timeouts
    bool unreachable;      // ReportUnreachable was called after its last answer
    bool learner;
    LogIndex pending_snapshot;  // index of the snapshot being sent, or 0
    uint64_t silent_ms;         // since its last answer or the election, in whole election timeouts
  };
  std::vector<PeerProgress> GetProgress() const;  // empty unless leader
  // The highest index up to which a leader has compacted its log, or this node in an earlier term.
  // Some member may still need the entries after it.
  LogIndex leader_compacted() const { return leader_compacted_; }
  // True if this node is the only voter.
  bool votes_alone() const;
  const std::vector<Progress>& progress() const { return progress_; }  // empty unless leader
  // Returns the log, including the entries that are not persisted yet.
  const RaftLog& log() const { return log_; }

 private:
  friend class NodeInvariants;

  enum class ElectionKind : uint8_t { kPreVote, kVote, kTransfer };

  struct PendingRead {
    uint64_t token = 0;
    NodeId from = kNoNode;
    LogIndex index = 0;
    uint64_t round = 0;  // the heartbeat round that must be answered by a quorum
  };
  struct ForwardedRead {
    uint64_t token = 0;
    uint64_t deadline_tick = 0;
  };
  struct SentRound {
    uint64_t round = 0;
    uint64_t tick = 0;
  };
  struct PersistRecord {
    uint64_t number = 0;
    Term term = 0;
    NodeId vote = kNoNode;
    uint64_t tick = 0;  // when the Ready was taken
  };
  struct ApplyRecord {
    LogIndex last = 0;
    uint64_t bytes = 0;
  };

  struct Recovery {
    bool vote_lost = false;
    // False if the term and vote may have been lost, until a leader has answered the recovery
    // request.
    bool term_known = true;
    uint64_t nonce = 0;  // Distinguishes this recovery's responses from earlier ones.
    // The leader term in which `matched` and `target` were recorded.
    Term term = 0;
    LogIndex matched = 0;            // This log matches the leader's up to here.
    std::optional<LogIndex> target;  // The leader's last index when it responded.
    LogIndex matched_before = 0;     // at the previous heartbeat
    uint64_t retry_tick = 0;
    uint64_t backoff_ticks = 0;
  };

  Core(const CoreOptions& options, const LogReader* log);
  Status Load(const LogReader& log);
  Status LoadHardState(HardState stored);
  Status ReplayConfChanges(LogIndex from);
  bool LedAloneBefore() const;

  // core.cc
  void ResetForTerm(Term term);
  void BecomeFollower(Term term, NodeId leader);
  void BecomeLeader();
  void DrawElectionTimeout();
  void RestartElectionTimer();
  void TickLeader();
  void PassTimers(int ticks);
  int HeartbeatInterval() const;
  void Send(Message message);
  Progress* FindProgress(NodeId id);
  bool QuorumRecentlyActive();

  // election.cc
  void Hup(ElectionKind kind);
  void StartElection(ElectionKind kind);
  bool Promotable() const;
  bool LeaderMayHoldLease() const;
  void HurryElection();
  void RecordVote(NodeId id, bool granted);
  void CountVotes();
  void CountOwnVote();
  void AttachCommitIndex(Message* m) const;
  void LearnCommit(const Message& m);
  void HandleVote(const Message& m);
  void HandleVoteResponse(const Message& m);
  void HandleTimeoutNow(const Message& m);
  Status StartTransfer(NodeId target);
  void ContinueTransfer();
  bool Transferring() const { return transferee_ != kNoNode && LeasesDrained(); }
  void SendTimeoutNow(NodeId target);
  void AbortTransfer();

  // step.cc
  Status Check(const Message& m) const;
  // Compares the message's term with this node's, and adopts a later one. Returns false if the
  // message must be dropped.
  bool StepTerm(const Message& m);
  void HandleStaleTerm(const Message& m);
  void StepLeader(Message& m);
  void StepFollower(Message& m);

  // replication.cc
  LogIndex AppendOwn(EntryType type, Payload data);
  void AppendForeign(Entry entry);
  void TruncateFrom(LogIndex index);
  void FlushAppends();
  // Returns true if an append was sent. With `force`, sends one even if there are no new entries.
  // If `entries` is false, the append is an empty probe.
  bool SendAppend(Progress& pr, bool force, bool entries = true);
  void SendCommit(Progress& pr);
  void NoteAwaitsCommit(Progress& pr, bool awaits, LogIndex follower_commit);
  void SendSnapshot(Progress& pr);
  bool MaySend(const SnapshotMeta& snapshot) const;
  void RequireSnapshot(Progress& pr, LogIndex index);
  void SendHeartbeats();
  LogIndex QuorumIndex();
  bool MaybeCommit();
  void CommitTo(LogIndex index);
  void AppendEntries(Message& m);
  void MergeEntries(Message& m);
  void HandleHeartbeat(const Message& m);
  void HandleSnapshot(const Message& m);
  void HandleAppendResponse(const Message& m);
  void HandleHeartbeatResponse(const Message& m);
  void AckOwnLog();
  bool MemoryFull() const { return log_.UnpersistedBytes() / 2 >= options_.max_unpersisted_bytes; }
  void ReportSlowDisk();
  void ContinueAfterReceipt(Progress& pr, const Message& receipt);

  // read_index.cc
  void AddRead(PendingRead read);
  void AnswerRead(const PendingRead& read, uint64_t lease_ms = 0);
  void ReleaseEarlyReads();
  void StartRound();
  void OnRoundAnswered();
  uint64_t Promise();
  void KeepForgottenPromise();
  void NotePromise(Progress& pr, const Message& response);
  uint64_t LeaseTicks(uint64_t promise_ms) const;
  void DropReads();
  void ExpireForwardedReads();
  void HandleReadIndex(const Message& m);
  void HandleReadIndexResponse(const Message& m);

  // read_lease.cc
  uint64_t GrantLease(const Message& request);
  bool MayGrantLease(const Progress& pr) const;
  LogIndex HoldBack(LogIndex quorum_index);
  void SendReceipt(LogIndex index);
  void HandleReceipt(const Message& m);
  void TickHolds();
  int64_t HeldLeaseNs(uint64_t granted_ms) const;

  // membership.cc
  // Returns the membership after the committed change at `index`.
  Result<Membership> MembershipAfter(const ConfChange& change, LogIndex index) const;
  void SetConf(Membership conf);
  void RebuildProgress();
  void AfterConfChange();
  // If the cluster is in a joint configuration with auto_leave, appends the empty change that ends
  // it, as soon as the leader is allowed to append a change.
  void MaybeAppendOwnChange();
  void MaybeConfirmVoters();
  bool VotersUnconfirmed() const;
  bool MayAppendChange() const;
  bool HasUnappliedCommittedChange() const;

  // recovery.cc
  void StartRecovery(bool vote_lost);
  void DetectLostEntries(const Message& heartbeat);
  void RequestRecovery();
  void HandleRecovery(const Message& m);
  bool PassBarrier(Progress& pr, const Message& request);
  void HandleRecoveryResponse(const Message& m);
  Recovery& CurrentRecovery();
  void NoteMatch(LogIndex index);
  void MaybeFinishRecovery();
  bool InEveryQuorum() const;
  bool TermKnown() const { return !recovery_ || recovery_->term_known; }

  // divergence.cc
  bool ConflictsWithCommitted(const Message& m) const;
  void AttachCommitted(Message* m) const;
  void AckCommitted(NodeId leader);
  void HandleDiverged(const Message& m);
  bool LacksEntry(LogIndex index, Term term) const;
  void OnFollowerDiverged(Progress& pr, LogIndex index, Term term);
  void CheckDivergence(Progress& pr, const Message& response);

  // state_trust.cc
  bool ReplacesState() const;
  bool AwaitsReplacement() const;
  void RequestReplacement();
  void HandleReplacementRequest(Progress& pr, const Message& m);

  // ready.cc
  bool HardStateChanged() const;
  LogIndex ApplicableIndex() const;
  LogIndex DiskAllowsApplying() const;
  void TakeCommitted(Ready* ready);

  const CoreOptions options_;
  Random random_;
  RaftLog log_;
  Status error_;           // first log read error since the last ReadAgain
  bool fetching_ = false;  // Applying is paused until OnEntriesFetched.

  Term term_ = 0;
  NodeId vote_ = kNoNode;
  LogIndex commit_ = 0;
  LogIndex handed_out_ = 0;  // last index given to the host for applying
  LogIndex applied_ = 0;
  bool applies_unpersisted_ = true;
  bool append_discarded_ = false;  // The last append has not fitted this node's log.
  std::optional<LogIndex> committed_before_start_;
  Role role_ = Role::kFollower;
  NodeId leader_ = kNoNode;

  Membership conf_;
  Ring<LogIndex> conf_entries_;  // indexes of the membership changes not yet applied

  // Time, in ticks.
  uint64_t now_ = 0;
  int election_elapsed_ = 0;
  int heartbeat_elapsed_ = 0;
  int election_timeout_ = 0;
  // Lower bound of election timeouts: election_ticks, or less for the first attempts after the
  // connection to the leader has broken.
  int timeout_base_ = options_.election_ticks;
  // Until this tick, this node neither votes nor campaigns, because a leader may hold a lease.
  uint64_t promise_end_ = 0;

  std::optional<Recovery> recovery_;
  bool diverged_ = false;
  bool retired_ = false;

  StateTrust state_trust_ = StateTrust::kTrusted;

  // Candidate state.
  std::vector<std::pair<NodeId, Vote>> votes_;
  bool forced_election_ = false;

  // Leader state.
  std::vector<Progress> progress_;  // ascending by id, this node included
  bool appends_wanted_ = false;     // a follower may have entries to receive
  bool committed_in_term_ = false;
  // The value of conf_.index when CommitAlone last committed the whole durable log, or kNoLimit if
  // it has not.
  LogIndex committed_alone_ = kNoLimit;
  LogIndex own_from_ = 0;  // first entry of this term, if leader
  LogIndex leader_compacted_ = 0;
  uint64_t uncommitted_bytes_ = 0;  // payload of this term's uncommitted entries
  NodeId transferee_ = kNoNode;
  int transfer_elapsed_ = 0;
  // Disables lease reads once this leader has sent kTimeoutNow in this term.
  bool lease_void_ = false;

  // Read state.
  uint64_t next_token_;
  std::vector<PendingRead> early_reads_;  // reads waiting for the term's first commit
  Ring<PendingRead> reads_;               // ascending by round
  std::vector<ForwardedRead> forwarded_reads_;
  uint64_t round_ = 0;
  bool round_wanted_ = false;
  bool lease_reads_ = false;
  bool receipts_ = false;
  uint64_t receipts_end_ = 0;    // Until about this tick, commits may wait for this follower.
  Ring<SentRound> sent_rounds_;  // the first heartbeat round of each recent tick
  uint64_t lease_end_ = 0;       // tick at which the lease expires; 0 without a lease

  // The read leases that this leader has granted.
  uint64_t hold_end_ = 0;   // the latest Progress::hold_end; 0 once it has passed
  uint64_t drain_end_ = 0;  // Until this tick, a membership change waits, and nothing is granted.
  std::array<LogIndex, 2> earlier_quorum_{};  // QuorumIndex one and two ticks ago
  HeldCommit held_commit_;

  // Contents of the next Ready, and bookkeeping for Readys that are not durable yet.
  uint64_t ready_number_ = 0;
  bool ready_taken_ = false;
  std::vector<Message> messages_;
  std::vector<Message> messages_after_persist_;
  std::vector<ReadState> read_states_;
  std::vector<uint64_t> dropped_tokens_;
  SoftState last_soft_;
  HardState last_hard_;
  bool conf_changed_ = false;  // conf_ has changed since the last Ready
  Ring<PersistRecord> persisting_;
  Term durable_term_ = 0;
  NodeId durable_vote_ = kNoNode;
  Ring<ApplyRecord> applying_;
  uint64_t applying_bytes_ = 0;
};

}  // namespace kiwi::raft
