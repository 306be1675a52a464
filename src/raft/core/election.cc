// Elections (dissertation 3.4, 3.6, 9.6 pre-vote) and leadership transfer (3.10).
#include <algorithm>

#include "raft/core/core.h"

namespace kiwi::raft {
namespace {

// After the connection to the leader has broken, the first election timeouts are shorter by this
// factor.
constexpr int kHurriedShare = 8;

}  // namespace

Status Core::Campaign() {
  if (role_ == Role::kLeader) return Status::Ok();
  if (recovery_)
    return {StatusCode::kFailedPrecondition, "this node may have lost acknowledged entries"};
  if (!Promotable()) return {StatusCode::kFailedPrecondition, "this node is not a voter"};
  if (HasUnappliedCommittedChange()) {
    return {StatusCode::kBusy, "a committed membership change is not applied yet"};
  }
  if (LeaderMayHoldLease()) {
    return {StatusCode::kBusy, "the current leader may hold a lease"};
  }
  Hup(options_.pre_vote && !votes_alone() ? ElectionKind::kPreVote : ElectionKind::kVote);
  return Status::Ok();
}

bool Core::Promotable() const {
  if (retired_ || state_trust_ != StateTrust::kTrusted) return false;
  return IsVoter(conf_, id()) && !log_.snapshot_pending() && !recovery_;
}

// True while this node must not vote, because a leader's lease may depend on that (dissertation
// 6.4.1).
bool Core::LeaderMayHoldLease() const {
  if (!options_.check_quorum) return false;
  return role_ == Role::kLeader || now_ < promise_end_;
}

// Shortens the election timeout after the connection to the leader has broken. If the leader is
// dead, this node need only wait for its lease to end. If it is alive, its next message restores
// the normal timeout. Each failed election doubles the timeout until it is back to normal.
void Core::HurryElection() {
  const bool hurried = timeout_base_ < options_.election_ticks;
  // Hurrying is safe only with pre-vote and check-quorum. Without them, a node that has merely lost
  // its own link to the leader would disrupt a healthy cluster.
  if (hurried || !options_.pre_vote || !options_.check_quorum) return;
  timeout_base_ = std::max(1, options_.election_ticks / kHurriedShare);
  const auto promised = static_cast<int>(std::max(promise_end_, now_) - now_);
  // Wait at least one heartbeat interval: if this process was paused, the leader's next heartbeat
  // may be on its way.
  const int wait = std::max(promised, HeartbeatInterval());
  const auto delay = static_cast<int>(random_.Below(2 * static_cast<uint64_t>(timeout_base_)));
  election_timeout_ = std::min(election_timeout_, election_elapsed_ + wait + delay);
}

void Core::Hup(ElectionKind kind) {
  if (role_ == Role::kLeader || !Promotable()) return;
  // Campaigning would break this node's lease promise to the leader. After a restart, that promise
  // can outlast the election timeout.
  if (kind != ElectionKind::kTransfer && LeaderMayHoldLease()) return;
  // With an unapplied committed change, this node would count votes by an outdated configuration.
  if (HasUnappliedCommittedChange()) return;
  StartElection(kind);
}

void Core::StartElection(ElectionKind kind) {
  const bool pre = kind == ElectionKind::kPreVote;
  ResetForTerm(pre ? term_ : term_ + 1);
  role_ = pre ? Role::kPreCandidate : Role::kCandidate;
  if (!pre) vote_ = id();
  forced_election_ = kind == ElectionKind::kTransfer;

  std::vector<NodeId> voters = conf_.voters;
  voters.insert(voters.end(), conf_.voters_outgoing.begin(), conf_.voters_outgoing.end());
  std::sort(voters.begin(), voters.end());
  voters.erase(std::unique(voters.begin(), voters.end()), voters.end());
  for (NodeId to : voters) {
    if (to == id()) continue;
    Message m;
    m.type = pre ? MessageType::kPreVote : MessageType::kVote;
    m.to = to;
    m.term = pre ? term_ + 1 : term_;
    m.index = log_.LastIndex();
    m.log_term = log_.LastTerm();
    m.force = forced_election_;
    m.in_every_quorum = InEveryQuorum();
    AttachCommitIndex(&m);
    Send(std::move(m));
  }
  if (pre) {
    RecordVote(id(), true);
    CountVotes();
  }
}

void Core::RecordVote(NodeId node, bool granted) {
  for (const auto& [voter, vote] : votes_) {
    if (voter == node) return;
  }
  votes_.emplace_back(node, granted ? Vote::kGranted : Vote::kRejected);
}

void Core::CountVotes() {
  const VoteResult result = QuorumVote(conf_, [this](NodeId node) {
    for (const auto& [voter, vote] : votes_) {
      if (voter == node) return vote;
    }
    return Vote::kMissing;
  });
  if (result == VoteResult::kPending) return;
  if (result == VoteResult::kLost) {
    BecomeFollower(term_, kNoNode);
  } else if (role_ == Role::kPreCandidate) {
    StartElection(ElectionKind::kVote);
  } else {
    BecomeLeader();
  }
}

// A candidate's own vote counts only once it is durable.
void Core::CountOwnVote() {
  if (role_ != Role::kCandidate || durable_term_ != term_ || durable_vote_ != id()) return;
  RecordVote(id(), true);
  CountVotes();
}

void Core::HandleVote(const Message& m) {
  LearnCommit(m);
  const bool pre = m.type == MessageType::kPreVote;
  const bool free = vote_ == kNoNode && leader_ == kNoNode;
  const bool may = free || (!pre && vote_ == m.from) || (pre && m.term > term_) ||
                   (pre && vote_ == m.from && leader_ == kNoNode);
  // A recovering node may have lost entries, so comparing logs proves nothing. It votes only for a
  // candidate that belongs to every quorum, because such a candidate has all committed entries.
  const bool grant = may && (recovery_ ? m.in_every_quorum : log_.IsUpToDate(m.index, m.log_term));
  if (!grant && term_ == 0) return;  // This node has lost its term, so cannot respond.
  Message response;
  response.type = pre ? MessageType::kPreVoteResponse : MessageType::kVoteResponse;
  response.to = m.from;
  response.reject = !grant;
  response.term = grant ? m.term : term_;
  if (!grant) AttachCommitIndex(&response);
  Send(std::move(response));
  // If two nodes request pre-votes at once, the one with the lower id gives up. Otherwise they
  // would split the vote.
  if (grant && pre && role_ == Role::kPreCandidate && m.from > id()) role_ = Role::kFollower;
  if (grant && !pre) {
    RestartElectionTimer();
    vote_ = m.from;
  }
}

// Adds the commit index and its term to a vote request or rejection, so that members learn that a
// node's removal is committed even when there is no leader. Otherwise elections could deadlock: the
// other members would still need the removed node's vote, which it refuses if its log is longer,
// and the removed node never campaigns itself.
void Core::AttachCommitIndex(Message* m) const {
  m->commit = commit_;
  m->context = log_.TermAt(commit_).value_or(0);
}

void Core::LearnCommit(const Message& m) {
  if (role_ == Role::kLeader || m.commit <= commit_ || m.context == 0) return;
  if (!log_.Matches(m.commit, m.context)) return;
  CommitTo(m.commit);
  if (role_ != Role::kFollower && HasUnappliedCommittedChange()) BecomeFollower(term_, kNoNode);
}

void Core::HandleVoteResponse(const Message& m) {
  if (m.reject) LearnCommit(m);
  const bool pre = m.type == MessageType::kPreVoteResponse;
  if (role_ != (pre ? Role::kPreCandidate : Role::kCandidate)) return;
  if (pre && !m.reject && m.term != term_ + 1) return;
  RecordVote(m.from, !m.reject);
  CountVotes();
}

void Core::HandleTimeoutNow(const Message& m) {
  if (m.from != leader_) return;
  Hup(ElectionKind::kTransfer);
}

Status Core::TransferLeadership(NodeId target) {
  if (role_ == Role::kLeader) return StartTransfer(target);
  if (leader_ == kNoNode) return {StatusCode::kNotLeader, "no leader is known"};
  Message m;
  m.type = MessageType::kTransferLeader;
  m.to = leader_;
  m.context = target;
  Send(std::move(m));
  return Status::Ok();
}

Status Core::StartTransfer(NodeId target) {
  if (target == id()) {
    AbortTransfer();
    return Status::Ok();
  }
  if (FindProgress(target) == nullptr || !IsVoter(conf_, target)) {
    return {StatusCode::kInvalidArgument, "the target of a transfer must be a voter"};
  }
  if (transferee_ == target) return Status::Ok();
  transferee_ = target;
  transfer_elapsed_ = 0;
  ContinueTransfer();
  return Status::Ok();
}

// The election of a transfer ignores promises, so it must wait until no follower has a read lease.
void Core::ContinueTransfer() {
  Progress* const pr = FindProgress(transferee_);
  if (pr == nullptr || !LeasesDrained()) return;
  if (pr->match == log_.LastIndex()) return SendTimeoutNow(transferee_);
  pr->probe_sent = false;
  appends_wanted_ = true;
}

// Tells `target` to start an election now. That election ignores leases, and this message may be
// delayed indefinitely, so this leader must stop serving lease reads for the rest of its term.
void Core::SendTimeoutNow(NodeId target) {
  lease_void_ = true;
  Message m;
  m.type = MessageType::kTimeoutNow;
  m.to = target;
  Send(std::move(m));
}

void Core::Resign() {
  constexpr int kAbstainedTimeouts = 5;
  if (role_ != Role::kLeader) return;
  BecomeFollower(term_, kNoNode);
  // This node has the longest log, so it would win any election that it entered.
  election_timeout_ = kAbstainedTimeouts * options_.election_ticks_end();
}

// The election may ignore promises, because this leader has given up all leases that rely on them.
// If the transfer's target has won the next term after all, this node cannot win that term too.
void Core::RenewTerm() {
  if (!lease_forfeited() || !Promotable() || !conf_entries_.empty()) return;
  BecomeFollower(term_, kNoNode);
  Hup(ElectionKind::kTransfer);
}

void Core::AbortTransfer() {
  transferee_ = kNoNode;
  transfer_elapsed_ = 0;
}

}  // namespace kiwi::raft
