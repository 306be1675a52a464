// Linearizable reads (dissertation 6.4) and the leader's lease (6.4.1).
//
// Heartbeats are numbered in rounds. A read is confirmed once a quorum has answered a round that
// began after the read, which proves that no other node led when the read arrived.
//
// Each answer also carries a promise: a time during which the follower will not help elect another
// leader. The leader counts it from when it sent the round, and holds a lease while a quorum's
// promises last. Promises are in real time, and each node allows for its own clock drift, so no
// node needs to know another's options. A restarted node has forgotten its promise and may have
// different options, so it waits for kPromiseMsMax.
#include <algorithm>

#include "raft/core/core.h"

namespace kiwi::raft {
namespace {

constexpr size_t kMaxPendingReads = 1 << 16;

}  // namespace

Result<uint64_t> Core::ReadIndex(bool wants_lease) {
  if (role_ != Role::kLeader && leader_ == kNoNode) {
    return Status(StatusCode::kNotLeader, "no leader is known");
  }
  if (diverged_)
    return Status(StatusCode::kNotLeader, "the leader lacks entries that are committed here");
  if (reads_.size() + early_reads_.size() + forwarded_reads_.size() >= kMaxPendingReads) {
    return Status(StatusCode::kBusy,
                  "too many reads are waiting for a majority to confirm the leader");
  }
  if (next_token_ == 0) ++next_token_;
  const uint64_t token = next_token_++;
  if (role_ == Role::kLeader) {
    AddRead({.token = token, .from = id()});
    return token;
  }
  forwarded_reads_.push_back({token, now_ + static_cast<uint64_t>(options_.election_ticks)});
  Message m;
  m.type = MessageType::kReadIndex;
  m.to = leader_;
  m.context = token;
  if (wants_lease && MayHoldLease()) m.promise_ms = kReadLeaseMsMax;
  AttachCommitted(&m);
  Send(std::move(m));
  return token;
}

void Core::AddRead(PendingRead read) {
  // Defer the read until this term commits an entry. Before that, commit_ may lack entries that
  // earlier leaders committed.
  if (!committed_in_term_) {
    early_reads_.push_back(read);
    return;
  }
  read.index = commit_;
  if (votes_alone()) {
    AnswerRead(read);
    return;
  }
  read.round = round_ + 1;
  round_wanted_ = true;
  reads_.push_back(read);
}

void Core::AnswerRead(const PendingRead& read, uint64_t lease_ms) {
  if (read.from == id()) {
    read_states_.push_back({read.token, read.index});
    return;
  }
  Message m;
  m.type = MessageType::kReadIndexResponse;
  m.to = read.from;
  m.index = read.index;
  m.context = read.token;
  m.promise_ms = lease_ms;
  // Not only from the feature level of receipts on, because a follower may reach that level first.
  if (lease_ms != 0) m.commit = log_.LastIndex();
  Send(std::move(m));
}

void Core::ReleaseEarlyReads() {
  std::vector<PendingRead> reads = std::move(early_reads_);
  early_reads_.clear();
  for (const PendingRead& read : reads) AddRead(read);
}

void Core::StartRound() {
  ++round_;
  round_wanted_ = false;
  if (sent_rounds_.empty() || sent_rounds_.back().tick != now_)
    sent_rounds_.push_back({round_, now_});
  while (sent_rounds_.front().tick + LeaseTicks(kPromiseMsMax) < now_) sent_rounds_.pop_front();
  SendHeartbeats();
  if (votes_alone()) OnRoundAnswered();  // There is no response to wait for.
}

void Core::OnRoundAnswered() {
  const uint64_t confirmed = QuorumValue(conf_, [this](NodeId node) {
    if (node == id()) return round_;
    const Progress* pr = FindProgress(node);
    return pr != nullptr ? pr->acked_round : 0;
  });
  while (!reads_.empty() && reads_.front().round <= confirmed) {
    AnswerRead(reads_.front());
    reads_.pop_front();
  }
  lease_end_ = QuorumValue(conf_, [this](NodeId node) {
    if (node == id()) return now_ + kPromiseMsMax;  // Outlasts any follower's promise.
    const Progress* pr = FindProgress(node);
    return pr != nullptr ? pr->promise_end : 0;
  });
}

// Promises the leader that this node will stay out of elections for one election timeout. Returns
// the real time, in milliseconds, for which the leader may rely on that promise.
uint64_t Core::Promise() {
  const auto ticks = static_cast<uint64_t>(options_.election_ticks);
  promise_end_ = std::max(promise_end_, now_ + ticks + 1);  // +1: the next tick may be imminent.
  return std::min(ticks * options_.shortest_tick_us() / 1000, kPromiseMsMax);
}

void Core::KeepForgottenPromise() {
  const uint64_t tick_us = options_.shortest_tick_us();
  const uint64_t ticks = (kPromiseMsMax * 1000 + tick_us - 1) / tick_us;
  promise_end_ = now_ + ticks + 1;
}

void Core::NotePromise(Progress& pr, const Message& response) {
  size_t rounds = sent_rounds_.size();
  while (rounds > 0 && sent_rounds_[rounds - 1].round > response.context) --rounds;
  // Ignore the follower's promise if this leader no longer knows when it sent the round, because
  // the round is too old or was sent before a membership change.
  if (rounds == 0) return;
  const uint64_t sent = sent_rounds_[rounds - 1].tick;
  const uint64_t ticks = LeaseTicks(std::min(response.promise_ms, kPromiseMsMax));
  pr.promise_end = std::max(pr.promise_end, sent + ticks);
}

// Converts `promise_ms` to ticks, rounding down so that they last no longer in real time even if
// this node's clock is slow.
uint64_t Core::LeaseTicks(uint64_t promise_ms) const {
  return promise_ms * static_cast<uint64_t>(100 - options_.clock_drift_percent) /
         static_cast<uint64_t>(100 * options_.tick_ms);
}

// Committing without an election is safe here: this node has voted for itself since it became the
// only voter, so no other node leads, and this node's next term would commit the same entries.
void Core::CommitAlone() {
  if (!LedAloneBefore() || recovery_ || retired_) return;
  LogIndex end = log_.persisted();
  for (size_t i = 0; i < conf_entries_.size(); ++i) {
    if (conf_entries_[i] > conf_.index) end = std::min(end, conf_entries_[i]);
  }
  commit_ = std::max(commit_, end);
  if (!HasUnappliedCommittedChange()) committed_alone_ = conf_.index;
}

uint64_t Core::LeaseEndTick() const {
  if (committed_alone_ == conf_.index) return kNoLimit;
  if (role_ != Role::kLeader) return 0;
  if (!committed_in_term_) return 0;
  if (votes_alone()) return kNoLimit;
  if (!options_.check_quorum) return 0;
  if (lease_void_) return 0;
  return lease_end_;
}

bool Core::LeaseReadAllowed() const { return now_ < LeaseEndTick(); }

// Fails all pending reads, because the leader or term on which they relied has changed.
void Core::DropReads() {
  for (; !reads_.empty(); reads_.pop_front()) {
    if (reads_.front().from == id()) dropped_tokens_.push_back(reads_.front().token);
  }
  for (const PendingRead& read : early_reads_) {
    if (read.from == id()) dropped_tokens_.push_back(read.token);
  }
  early_reads_.clear();
  for (const ForwardedRead& read : forwarded_reads_) dropped_tokens_.push_back(read.token);
  forwarded_reads_.clear();
  round_ = 0;
  round_wanted_ = false;
  sent_rounds_.clear();
  lease_end_ = 0;
}

// Drops forwarded reads whose request or response may have been lost.
void Core::ExpireForwardedReads() {
  std::erase_if(forwarded_reads_, [this](const ForwardedRead& read) {
    if (read.deadline_tick > now_) return false;
    dropped_tokens_.push_back(read.token);
    return true;
  });
}

void Core::HandleReadIndex(const Message& m) {
  if (reads_.size() + early_reads_.size() >= kMaxPendingReads) return;
  // Ignore read requests from a diverged follower. It may not know yet that it has diverged.
  if (LacksEntry(m.index, m.log_term)) return;
  const PendingRead read = {.token = m.context, .from = m.from, .index = commit_};
  if (Progress* const pr = FindProgress(m.from)) NoteAwaitsCommit(*pr, true, m.index);
  if (lease_reads_ && LeaseReadAllowed()) return AnswerRead(read, GrantLease(m));
  AddRead(read);
}

void Core::HandleReadIndexResponse(const Message& m) {
  const auto it = std::find_if(forwarded_reads_.begin(), forwarded_reads_.end(),
                               [&m](const ForwardedRead& read) { return read.token == m.context; });
  if (it == forwarded_reads_.end()) return;
  forwarded_reads_.erase(it);
  if (!committed_before_start_) committed_before_start_ = m.index;
  // A diverged node's data differ from the leader's, so make its reads wait until it has committed
  // another entry.
  const LogIndex index = diverged() ? std::max(m.index, commit_ + 1) : m.index;
  read_states_.push_back({m.context, index, HeldLeaseNs(m.promise_ms), std::max(index, m.commit)});
  // The leader's hold outlasts the lease.
  if (m.promise_ms != 0) receipts_end_ = now_ + LeaseTicks(2 * kReadLeaseMsMax) + 2;
}

}  // namespace kiwi::raft
