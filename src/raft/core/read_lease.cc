// Read leases, after Paxos Quorum Leases (Moraru et al., 2014): writes wait for the followers that
// may read locally. raft/node/read_lease.h has the holder's side.
//
// A lease is a ReadIndex response that stays valid for a while. Until it has certainly expired:
// - No other node becomes leader. The grant ends within the leader's own lease, the leader itself
//   stays out of elections, and transfers and membership changes wait.
// - The leader delays the commit of every entry that the holder has not received.
// So the holder's log has every committed entry.
//
// A holder may report an entry with a receipt, before the entry is durable. Receipts count towards
// neither quorums nor renewals. A crash loses such entries together with the lease, but the leader
// still trusts their receipts. So a grant takes effect only once the holder has applied all that
// the leader's log had at the grant.
//
// Nothing revokes a lease, so nothing can race with a grant. The leader drains its leases by
// granting no more.
#include <algorithm>
#include <utility>

#include "raft/core/core.h"

namespace kiwi::raft {

// Returns the lease for the sender of `request`, in milliseconds of real time, or 0. Requires that
// this leader's own lease is valid.
uint64_t Core::GrantLease(const Message& request) {
  Progress* const pr = FindProgress(request.from);
  if (pr == nullptr || !MayGrantLease(*pr)) return 0;
  // The current tick may be almost over, so it counts for neither the grant nor the hold.
  const uint64_t ticks_left = lease_end_ - now_ - 1;
  const uint64_t tick_us = options_.shortest_tick_us();
  const uint64_t ms = std::min({request.promise_ms, kReadLeaseMsMax, ticks_left * tick_us / 1000});
  if (ms == 0) return 0;

  const uint64_t ticks = (ms * 1000 + tick_us - 1) / tick_us;
  pr->hold_end = std::max(pr->hold_end, now_ + ticks + 1);
  hold_end_ = std::max(hold_end_, pr->hold_end);
  // This node is part of the quorum behind its own lease, even after it has stepped down.
  promise_end_ = std::max(promise_end_, hold_end_);
  return ms;
}

bool Core::MayGrantLease(const Progress& pr) const {
  const bool changing = now_ < drain_end_ || !conf_entries_.empty() ||
                        !conf_.voters_outgoing.empty() || VotersUnconfirmed();
  if (changing || transferee_ != kNoNode) return false;
  // A sole voter does not keep its promises across a restart, so its learners get no leases.
  if (pr.learner) return false;
  // A follower that takes no entries, but renews its lease, would stop all writes.
  return pr.state == ProgressState::kReplicate && pr.match >= earlier_quorum_.back();
}

// Returns the part of the quorum's log that all holders have too.
LogIndex Core::HoldBack(LogIndex quorum_index) {
  held_commit_ = {};
  if (LeasesDrained()) return quorum_index;
  LogIndex index = quorum_index;
  for (const Progress& pr : progress_) {
    if (now_ >= pr.hold_end || pr.marked() >= index) continue;
    index = pr.marked();
    if (quorum_index > commit_) held_commit_ = {.index = quorum_index, .holder = pr.id};
  }
  return index;
}

void Core::SendReceipt(LogIndex index) {
  if (!receipts_ || now_ >= receipts_end_) return;
  Message m;
  m.type = MessageType::kReceipt;
  m.to = leader_;
  m.index = index;
  Send(std::move(m));
}

void Core::HandleReceipt(const Message& m) {
  Progress* const pr = FindProgress(m.from);
  if (pr == nullptr || m.index > log_.LastIndex()) return;
  ContinueAfterReceipt(*pr, m);
  if (m.index <= pr->received) return;
  pr->received = m.index;
  MaybeCommit();
}

void Core::TickHolds() {
  earlier_quorum_ = {QuorumIndex(), earlier_quorum_.front()};
  if (LeasesDrained()) return;
  MaybeCommit();
  if (now_ < hold_end_) return;
  hold_end_ = 0;
  ContinueTransfer();
}

bool Core::MayHoldLease() const {
  return role_ == Role::kFollower && leader_ != kNoNode && !recovery_ && !diverged_ &&
         state_trust_ == StateTrust::kTrusted;
}

// Converts a grant to this node's clock, which may be slow.
int64_t Core::HeldLeaseNs(uint64_t granted_ms) const {
  return static_cast<int64_t>(std::min(granted_ms, kReadLeaseMsMax)) * 10'000 *
         (100 - options_.clock_drift_percent);
}

}  // namespace kiwi::raft
