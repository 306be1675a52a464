#include "raft/core/core.h"

#include <algorithm>
#include <utility>

#include "base/check.h"
#include "raft/core/confchange.h"

namespace kiwi::raft {
namespace {

Status CheckOptions(const CoreOptions& o) {
  const char* wrong = nullptr;
  if (o.id == kNoNode) wrong = "the node's id must be above 0";
  if (o.heartbeat_ticks < 1) wrong = "heartbeat ticks must be at least 1";
  if (o.election_ticks < 2 * o.heartbeat_ticks) {
    wrong = "election ticks must be at least two heartbeats";
  }
  if (o.election_ticks_end() <= o.election_ticks) wrong = "the election timeout needs a range";
  if (o.tick_ms < 1) wrong = "a tick must last at least 1 ms";
  if (o.clock_drift_percent < 0 || o.clock_drift_percent > 99) {
    wrong = "the clock drift must lie between 0 and 99 percent";
  }
  if (o.max_inflight_messages == 0) wrong = "the in-flight window must hold at least one message";
  if (wrong != nullptr) return {StatusCode::kConfig, wrong};
  return Status::Ok();
}

Status Contradiction(const char* what) {
  return {StatusCode::kCorruption, std::string("the stored Raft state is inconsistent: ") + what};
}

// Returns true if the membership change `entry` gives no node another role.
bool OnlyUpdatesRecords(const Entry& entry) {
  const Result<ConfChange> change = DecodeConfChange(entry.bytes());
  return change.ok() && std::ranges::all_of(change->steps, [](const ConfChangeStep& step) {
           return step.type == ConfChangeType::kUpdate;
         });
}

constexpr size_t kMembersPerHeartbeat = 8;

}  // namespace

Result<std::unique_ptr<Core>> Core::Create(const CoreOptions& options, const LogReader* log) {
  KIWI_RETURN_IF_ERROR(CheckOptions(options));
  std::unique_ptr<Core> core(new Core(options, log));
  KIWI_RETURN_IF_ERROR(core->Load(*log));
  return core;
}

Core::Core(const CoreOptions& options, const LogReader* log)
    : options_(options),
      random_(options.random_seed ^ (options.id << 32)),
      log_(log, options.max_tail_bytes, options.max_tail_entries) {
  // Tokens start at a random number, so that a late answer to a read from before a restart never
  // matches a new read.
  next_token_ = random_.Next();
}

Status Core::Load(const LogReader& log) {
  KIWI_ASSIGN_OR_RETURN(const InitialState state, log.GetInitialState());
  // Fail if the last entry's term is unreadable. Otherwise the log would look less up to date than
  // it is, and this node would vote for any candidate.
  KIWI_RETURN_IF_ERROR(log.TermAt(log.LastIndex()).status());
  const LogIndex first = log.FirstIndex();
  const LogIndex last = log.LastIndex();
  if (first > last + 1) return Contradiction("the log begins after its end");
  if (options_.applied > last) return Contradiction("more is applied than the log holds");
  if (options_.applied + 1 < first) return Contradiction("the log begins after what is applied");
  KIWI_RETURN_IF_ERROR(LoadHardState(state.hard_state));

  // Applied and compacted entries are committed, even if the stored commit index lags behind.
  applied_ = handed_out_ = options_.applied;
  commit_ = std::max({last_hard_.commit, options_.applied, first - 1});

  Membership conf = state.membership;
  if (auto snapshot = log.GetSnapshot(); snapshot.ok()) {
    const Membership& known = snapshot->membership;
    if (known.index > conf.index || (conf.voters.empty() && !known.voters.empty())) conf = known;
    commit_ = std::max(commit_, snapshot->index);
  } else if (snapshot.status().code() != StatusCode::kSnapshotTemporarilyUnavailable) {
    return snapshot.status();
  }
  if (commit_ > last) return Contradiction("the snapshot is ahead of the log");
  KIWI_RETURN_IF_ERROR(CheckMembership(conf).WithContext("stored membership"));
  conf_ = std::move(conf);
  KIWI_RETURN_IF_ERROR(ReplayConfChanges(std::max(std::min(conf_.index, applied_), first - 1) + 1));

  // Skip recovery of a truncated log on a sole voter, which has no peer to recover from, and on a
  // node still in term 0, which has acknowledged nothing.
  bool alone = votes_alone();
  if (alone && options_.log_maybe_truncated && !conf_entries_.empty()) {
    KIWI_ASSIGN_OR_RETURN(const std::vector<Entry> pending, log_.ConfChanges(applied_ + 1));
    alone = std::ranges::all_of(pending, OnlyUpdatesRecords);
  }
  if (options_.vote_maybe_lost || (options_.log_maybe_truncated && !alone && term_ > 0))
    StartRecovery(options_.vote_maybe_lost);
  const bool may_have_followed = options_.vote_maybe_lost || (term_ > 0 && !LedAloneBefore());
  if (may_have_followed) KeepForgottenPromise();
  BecomeFollower(term_, kNoNode);
  last_soft_ = SoftState{};
  return Status::Ok();
}

// Loads the term and vote. After disk damage, the hard state may be older or newer than the log. If
// the options declare that state may have been lost, the next Ready stores a corrected hard state;
// otherwise this returns kCorruption.
Status Core::LoadHardState(HardState stored) {
  term_ = durable_term_ = stored.term;
  vote_ = durable_vote_ = stored.vote;
  last_hard_ = stored;
  if (stored.commit > log_.LastIndex()) {
    if (!options_.log_maybe_truncated && !options_.vote_maybe_lost)
      return Contradiction("more is committed than the log holds");
    last_hard_ = {};
  }
  if (term_ < log_.LastTerm()) {
    if (!options_.vote_maybe_lost) return Contradiction("the log is of a later term than the node");
    term_ = log_.LastTerm();
    vote_ = kNoNode;
  }
  return Status::Ok();
}

// Returns true if this node is the only voter, and has voted for itself in a term after the one in
// which the voters last changed. In that case no other node can be leader: even a node that missed
// the change would need this node's vote. A vote in the same term is not enough, because the leader
// that made the change may still hold a lease.
bool Core::LedAloneBefore() const {
  return votes_alone() && vote_ == id() && conf_.voters_term < term_;
}

// Brings conf_ up to date with the membership changes up to the applied index, because the stored
// membership may be older. Later changes are only recorded in conf_entries_; the host will apply
// them.
Status Core::ReplayConfChanges(LogIndex from) {
  KIWI_ASSIGN_OR_RETURN(const std::vector<Entry> entries, log_.ConfChanges(from));
  for (const Entry& e : entries) {
    if (e.index > applied_) {
      conf_entries_.push_back(e.index);
    } else if (e.index > conf_.index) {
      KIWI_ASSIGN_OR_RETURN(const ConfChange change, DecodeConfChange(e.bytes()));
      KIWI_ASSIGN_OR_RETURN(conf_, MembershipAfter(change, e.index));
    }
  }
  return Status::Ok();
}

void Core::ResetForTerm(Term term) {
  if (term != term_) {
    term_ = term;
    vote_ = kNoNode;
  }
  leader_ = kNoNode;
  election_elapsed_ = 0;
  heartbeat_elapsed_ = 0;
  DrawElectionTimeout();
  votes_.clear();
  forced_election_ = false;
  progress_.clear();
  appends_wanted_ = false;
  committed_in_term_ = false;
  uncommitted_bytes_ = 0;
  AbortTransfer();
  lease_void_ = false;
  hold_end_ = drain_end_ = 0;
  held_commit_ = {};
  DropReads();
}

void Core::BecomeFollower(Term term, NodeId leader) {
  if (role_ == Role::kLeader) leader_compacted_ = log_.FirstIndex() - 1;
  ResetForTerm(term);
  role_ = Role::kFollower;
  leader_ = leader;
}

void Core::Retire() {
  retired_ = true;
  committed_alone_ = kNoLimit;
  BecomeFollower(term_, kNoNode);
}

void Core::CommitRetired() {
  if (retired_) commit_ = std::max(commit_, log_.persisted());
}

void Core::BecomeLeader() {
  KIWI_CHECK(role_ == Role::kCandidate, "only a candidate becomes leader");
  ResetForTerm(term_);
  diverged_ = false;
  role_ = Role::kLeader;
  leader_ = id();
  RestartElectionTimer();
  RebuildProgress();
  own_from_ = log_.LastIndex() + 1;
  earlier_quorum_.fill(own_from_);
  AppendOwn(EntryType::kNormal, options_.term_entry());
  AckOwnLog();
  // Send heartbeats at once, because the lease starts only when a quorum has responded.
  round_wanted_ = true;
}

void Core::DrawElectionTimeout() {
  int end = options_.election_ticks_end();
  if (timeout_base_ < options_.election_ticks) end = std::min(end, 2 * timeout_base_);
  const auto range = static_cast<uint64_t>(end - timeout_base_);
  election_timeout_ = timeout_base_ + static_cast<int>(random_.Below(range));
}

// Restarts the election timer, and ends the short timeouts of HurryElection. Call after hearing
// from a leader, granting a vote or winning an election.
void Core::RestartElectionTimer() {
  election_elapsed_ = 0;
  if (timeout_base_ == options_.election_ticks) return;
  timeout_base_ = options_.election_ticks;
  DrawElectionTimeout();
}

void Core::Tick(uint64_t count) {
  if (count == 0) return;
  if (count > 1) {
    now_ += count - 1;
    PassTimers(static_cast<int>(std::min<uint64_t>(count - 1, options_.election_ticks)));
  }
  ++now_;
  ExpireForwardedReads();
  if (role_ == Role::kLeader) {
    TickLeader();
    return;
  }
  // A sole voter skips the election timeout: it campaigns as soon as any previous leader's lease is
  // sure to have expired.
  if (votes_alone() && role_ == Role::kFollower && !LeaderMayHoldLease()) {
    return Hup(ElectionKind::kVote);
  }
  // The first tick may come right after the timer started, so wait one tick more.
  if (++election_elapsed_ > election_timeout_) {
    election_elapsed_ = 0;
    timeout_base_ = std::min(2 * timeout_base_, options_.election_ticks);
    DrawElectionTimeout();
    // A voter forgets a silent leader by campaigning.
    if (leader_ != kNoNode && !IsVoter(conf_, id())) BecomeFollower(term_, kNoNode);
    Hup(options_.pre_vote ? ElectionKind::kPreVote : ElectionKind::kVote);
  }
}

int Core::QuiescentTicks() const {
  if (leader_ == kNoNode || commit_ != log_.LastIndex() || recovery_ || !error_.ok()) return 0;
  if (role_ != Role::kLeader)
    return election_elapsed_ + HeartbeatInterval() <= election_timeout_ ? HeartbeatInterval() : 0;
  if (transferee_ != kNoNode || !LeasesDrained()) return 0;
  if (progress_.size() == 1) return options_.election_ticks;
  return std::max(1, HeartbeatInterval() - heartbeat_elapsed_);
}

// Advances the timers by the ticks that were missed while the host was paused.
void Core::PassTimers(int ticks) {
  election_elapsed_ += std::min(ticks, HeartbeatInterval() - 1);
  if (role_ != Role::kLeader) return;
  heartbeat_elapsed_ += ticks;
  transfer_elapsed_ += ticks;
}

void Core::TickLeader() {
  TickHolds();
  if (Transferring() && ++transfer_elapsed_ >= options_.election_ticks) AbortTransfer();
  if (++election_elapsed_ >= options_.election_ticks) {
    election_elapsed_ = 0;
    if (options_.check_quorum && !QuorumRecentlyActive()) {
      BecomeFollower(term_, kNoNode);
      return;
    }
    MaybeConfirmVoters();
  }
  MaybeAppendOwnChange();
  if (++heartbeat_elapsed_ >= HeartbeatInterval()) {
    heartbeat_elapsed_ = 0;
    StartRound();
  }
}

// Returns the number of ticks between heartbeats. Heartbeats cost more in a large cluster, so they
// are sent less often there. Two intervals always fit in the shortest election timeout.
int Core::HeartbeatInterval() const {
  // The max() avoids an underflow on a follower, whose progress_ is empty.
  const size_t times = 1 + (std::max<size_t>(progress_.size(), 1) - 1) / kMembersPerHeartbeat;
  const auto wanted = times * static_cast<size_t>(options_.heartbeat_ticks);
  return static_cast<int>(std::min(wanted, static_cast<size_t>(options_.election_ticks / 2)));
}

bool Core::QuorumRecentlyActive() {
  const bool active = QuorumVote(conf_, [this](NodeId node) {
                        const Progress* pr = FindProgress(node);
                        const bool alive = pr != nullptr && (node == id() || pr->recently_active);
                        return alive ? Vote::kGranted : Vote::kRejected;
                      }) == VoteResult::kWon;
  for (Progress& pr : progress_) {
    pr.active_before = std::exchange(pr.recently_active, false);
    pr.silent_checks = pr.active_before || pr.id == id() ? 0 : pr.silent_checks + 1;
  }
  return active;
}

// Queues a message. If the message depends on this node's term, vote or log, it is held back until
// that state is durable.
void Core::Send(Message message) {
  message.from = id();
  if (message.term == 0) message.term = term_;
  bool wait = false;
  switch (message.type) {
    case MessageType::kHeartbeatResponse:
      // The leader's lease relies on this response, so hold it back until the term is durable.
      wait = term_ != durable_term_;
      break;
    case MessageType::kAppendResponse:
    case MessageType::kVoteResponse:
    case MessageType::kPreVoteResponse:
    case MessageType::kVote:
      wait = true;
      break;
    default:
      break;
  }
  (wait ? messages_after_persist_ : messages_).push_back(std::move(message));
}

Progress* Core::FindProgress(NodeId id) {
  for (Progress& pr : progress_) {
    if (pr.id == id) return &pr;
  }
  return nullptr;
}

void Core::ReportUnreachable(NodeId id) {
  if (role_ == Role::kFollower && id == leader_) return HurryElection();
  Progress* pr = FindProgress(id);
  if (role_ != Role::kLeader || pr == nullptr) return;
  pr->unreachable = true;
  // Appends in flight are probably lost, so probe for the end of the follower's log.
  if (pr->state == ProgressState::kReplicate) pr->BecomeProbe();
}

void Core::ReportSnapshot(NodeId id, bool success) {
  Progress* pr = FindProgress(id);
  if (role_ != Role::kLeader || pr == nullptr || pr->state != ProgressState::kSnapshot) return;
  if (!success) pr->pending_snapshot = 0;
  pr->BecomeProbe();
  // Wait for the follower to acknowledge the snapshot. If it does not, its next heartbeat response
  // triggers a probe.
  pr->probe_sent = true;
}

}  // namespace kiwi::raft
