// Recovery of a node that has lost part of its durable state
// (docs/decisions/050-protocol-aware-recovery.md).
//
// Lost entries. The node may have acknowledged entries that it no longer has. If it voted, a
// candidate without them could win. So it asks the leader where the leader's log ends, and takes no
// part in elections until its own log matches up to there. That covers everything that was
// committed with its help:
//   - A leader has all entries that were committed in earlier terms.
//   - Entries that the node acknowledged to this leader lie before the end of the leader's log.
//     The target is that end and not the commit index, because an old acknowledgement may still
//     arrive and commit an entry.
// The request also makes the leader forget the node's acknowledgements, so that it sends the
// entries again.
//
// Lost term and vote. The node may have voted in a term that it has forgotten. If it followed a
// leader of an earlier term, it could help a deposed leader to commit entries or confirm reads. So
// it acknowledges nothing until the leader answers, and the leader first commits a new entry, the
// barrier, without it. That proves that no later term has a leader. It also defeats each candidate
// that holds a forgotten vote: such a candidate lacks the barrier, so the majority that has the
// barrier refuses it. The node then records its vote for the leader, which closes that term.
//
// Two voters. Each of two voters is in every quorum, so the intact one has all committed entries
// and knows all terms that had a leader. The recovering node may therefore vote for the intact one,
// and need not wait for a barrier.
#include <algorithm>

#include "raft/core/core.h"

namespace kiwi::raft {

void Core::StartRecovery(bool vote_lost) {
  recovery_ = Recovery{.vote_lost = vote_lost, .term_known = !vote_lost, .nonce = random_.Next()};
}

void Core::LoseVote() {
  StartRecovery(/*vote_lost=*/true);
  KeepForgottenPromise();
  BecomeFollower(term_, kNoNode);
}

LogIndex Core::last_change_index() const {
  return conf_entries_.empty() ? conf_.index : std::max(conf_.index, conf_entries_.back());
}

// Each heartbeat names the last entry that this node has acknowledged. If the log lacks that entry,
// the disk was silently rolled back and may have lost a vote as well, so this starts a recovery.
void Core::DetectLostEntries(const Message& heartbeat) {
  if (recovery_ || diverged() || heartbeat.index <= commit_) return;
  const bool present = heartbeat.log_term == 0 ? heartbeat.index <= log_.LastIndex()
                                               : log_.Matches(heartbeat.index, heartbeat.log_term);
  if (!present) StartRecovery(/*vote_lost=*/true);
}

// Sends kRecovery on each heartbeat until the leader responds. Even after the response, the request
// is repeated with exponential backoff while no entries arrive, because a delayed acknowledgement
// from before the loss can make the leader skip the missing entries again.
void Core::RequestRecovery() {
  if (!recovery_) return;
  Recovery& r = CurrentRecovery();
  if (r.matched > std::exchange(r.matched_before, r.matched)) r.retry_tick = now_ + r.backoff_ticks;
  if (r.target && now_ < r.retry_tick) return;
  r.backoff_ticks = r.target ? 2 * r.backoff_ticks : static_cast<uint64_t>(options_.election_ticks);
  r.retry_tick = now_ + r.backoff_ticks;
  Message m;
  m.type = MessageType::kRecovery;
  m.to = leader_;
  m.index = log_.LastIndex();
  m.context = r.nonce;
  m.vote_lost = !r.term_known;
  Send(std::move(m));
}

void Core::HandleRecovery(const Message& m) {
  Progress* pr = FindProgress(m.from);
  if (pr == nullptr || !PassBarrier(*pr, m)) return;
  pr->OnLost(std::min(m.index, log_.LastIndex()));
  appends_wanted_ = true;
  Message response;
  response.type = MessageType::kRecoveryResponse;
  response.to = m.from;
  response.index = log_.LastIndex();
  response.context = m.context;
  Send(std::move(response));
}

// Returns true once the leader may answer a follower's recovery request. Appends one empty entry,
// the barrier, for each recovery. A follower that has lost its vote is answered only after the
// barrier commits. Other recovering followers do not wait, but still need the entry: they persist
// the commit index along with it, so a restart cannot take them back to an older membership.
bool Core::PassBarrier(Progress& pr, const Message& request) {
  if (pr.barrier == 0 || pr.recovery_nonce != request.context) {
    if (transferee_ != kNoNode) return false;
    pr.recovery_nonce = request.context;
    pr.barrier = AppendOwn(EntryType::kNormal, nullptr);
  }
  if (!request.vote_lost || InEveryQuorum()) return true;
  return commit_ >= pr.barrier;
}

void Core::HandleRecoveryResponse(const Message& m) {
  if (!recovery_ || m.from != leader_ || m.context != recovery_->nonce) return;
  if (!std::exchange(recovery_->term_known, true) && vote_ == kNoNode) vote_ = leader_;
  CurrentRecovery().target = m.index;
  MaybeFinishRecovery();
}

// Returns the recovery state, after discarding progress made under leaders of earlier terms.
Core::Recovery& Core::CurrentRecovery() {
  if (std::exchange(recovery_->term, term_) != term_) {
    recovery_->matched = 0;
    recovery_->target.reset();
  }
  return *recovery_;
}

// Notes that this log matches the leader's up to `index`.
void Core::NoteMatch(LogIndex index) {
  if (!recovery_) return;
  Recovery& r = CurrentRecovery();
  r.matched = std::max(r.matched, index);
  MaybeFinishRecovery();
}

void Core::MaybeFinishRecovery() {
  if (!recovery_) return;
  const Recovery& r = CurrentRecovery();
  const bool durable = durable_term_ == term_ && durable_vote_ == vote_ && !log_.snapshot_pending();
  if (durable && r.target && std::min(r.matched, log_.persisted()) >= *r.target) recovery_.reset();
}

// Returns true if no entry can be committed and no leader elected without this node. That is the
// case when this node is one of exactly two voters, unless another node may be using a different
// voter set: either the previous set (voters_term != 0), or the set from a pending change.
bool Core::InEveryQuorum() const {
  const bool change_pending = !conf_entries_.empty() && conf_entries_.back() > conf_.index;
  return HasTwoVoters(conf_) && conf_.voters_term == 0 && !change_pending;
}

}  // namespace kiwi::raft
