#include "raft/node/hold_monitor.h"

#include <algorithm>
#include <utility>

#include "base/log.h"
#include "raft/core/quorum.h"

namespace kiwi::raft {
namespace {

// Some follower is always the last one, so this much of each wait is the normal price of a lease.
constexpr int64_t kFreeHoldNs = 2 * kNsPerMs;
// Beyond that, a holder may delay commits for one part in kHoldShareDivisor of the time. It is
// refused once it is kHoldExcessNsMax over that share.
constexpr int64_t kHoldShareDivisor = 8;
constexpr int64_t kHoldExcessNsMax = 200 * kNsPerMs;
constexpr int64_t kLeaseBackoffFactorMax = 30;
// The round trips between the zones of a region differ by less than this.
constexpr int64_t kLateAnswerNs = 3 * kNsPerMs;
constexpr size_t kQuorumRoundsMax = 64;

}  // namespace

void HoldMonitor::Observe(const Core& core, Clock& clock) {
  const Core::HeldCommit held = core.held_commit();
  if (watched_.index != 0) {
    const int64_t now_ns = clock.MonotonicNs();
    if (const int64_t gap_ns = now_ns - std::exchange(observed_ns_, now_ns);
        gap_ns > 2 * kPulseNs) {
      since_ns_ += gap_ns;
      paused_ = true;
    }
    if (held.index != 0 && core.commit_index() < watched_.index) {
      watched_.holder = held.holder;  // The last holder that the commit waits for gets the blame.
      return;
    }
    EndWait(core, now_ns);
  }
  watched_ = held;
  if (held.index == 0) return;
  since_ns_ = observed_ns_ = clock.MonotonicNs();
  paused_ = false;
}

void HoldMonitor::EndWait(const Core& core, int64_t now_ns) {
  held_ns_ += now_ns - since_ns_;
  const auto progress = std::ranges::find(core.progress(), watched_.holder, &Progress::id);
  if (progress == core.progress().end()) return;
  Holder& holder = holders_[watched_.holder];
  if (now_ns < holder.refused_until_ns) return;  // Its last lease is running out.
  const int64_t delay_ns = std::max<int64_t>(0, now_ns - since_ns_ - kFreeHoldNs);
  holder.repaid_at_ns = std::max(holder.repaid_at_ns, since_ns_) + delay_ns * kHoldShareDivisor;
  const int64_t excess_ns = (holder.repaid_at_ns - now_ns) / kHoldShareDivisor;

  // After a pause, the lease expires before the leader has read the holder's answer.
  const bool expired = !paused_ && progress->marked() < watched_.index;
  if (!expired && excess_ns <= kHoldExcessNsMax) return;
  const int64_t backoff_ns_max = kLeaseBackoffFactorMax * backoff_ns_;
  const bool repeats = holder.backoff_ns != 0 && now_ns - holder.refused_until_ns < backoff_ns_max;
  const int64_t backoff_ns =
      repeats ? std::min(2 * holder.backoff_ns, backoff_ns_max) : backoff_ns_;
  holder = {.backoff_ns = backoff_ns, .refused_until_ns = now_ns + backoff_ns};
  ++backoffs_;
  KIWI_LOG(kWarn, "refusing read leases to a follower that delays writes node={} reason={} ms={}",
           watched_.holder, expired ? "silent" : "slow", backoff_ns / kNsPerMs);
}

void HoldMonitor::NoteQuorumRound(const Core& core, int64_t now_ns) {
  if (std::exchange(term_, core.term()) != core.term()) {
    quorum_rounds_.clear();
    distances_.clear();
  }
  const uint64_t round = QuorumValue(core.membership(), [&core](NodeId node) -> uint64_t {
    if (node == core.id()) return UINT64_MAX;
    const auto progress = std::ranges::find(core.progress(), node, &Progress::id);
    return progress != core.progress().end() ? progress->acked_round : 0;
  });
  if (!quorum_rounds_.empty() && round <= quorum_rounds_.back().round) return;
  if (quorum_rounds_.size() == kQuorumRoundsMax) quorum_rounds_.pop_front();
  quorum_rounds_.push_back({round, now_ns});
}

// A pause of the leader delays the quorum's answer too, or else spoils a single sample.
void HoldMonitor::OnHeartbeatResponse(const Core& core, NodeId from, int64_t now_ns) {
  const auto progress = std::ranges::find(core.progress(), from, &Progress::id);
  if (core.role() != Role::kLeader || progress == core.progress().end() || progress->learner)
    return;
  NoteQuorumRound(core, now_ns);
  Distance& distance = distances_[from];
  // The burst of answers after a stall counts once.
  const int64_t newest_ns = quorum_rounds_.back().at_ns;
  if (std::exchange(distance.quorum_at_ns, newest_ns) == newest_ns) return;

  const auto quorum =
      std::ranges::lower_bound(quorum_rounds_, progress->acked_round, {}, &QuorumRound::round);
  const int64_t delay_ns = quorum != quorum_rounds_.end() ? now_ns - quorum->at_ns : 0;
  const auto usually_late = [&distance] {
    return 2 * distance.late.count() > distance.late.size();
  };
  const bool known = usually_late() || now_ns < distance.refused_until_ns;
  (distance.late <<= 1)[0] = delay_ns > kLateAnswerNs;
  if (!usually_late()) return;
  distance.refused_until_ns = now_ns + backoff_ns_;
  if (known) return;
  KIWI_LOG(kInfo,
           "refusing read leases to a follower that answers later than the quorum node={} ms={}",
           from, delay_ns / kNsPerMs);
}

bool HoldMonitor::Refuses(NodeId follower, int64_t now_ns) const {
  const auto refuses = [&](const auto& followers) {
    const auto found = followers.find(follower);
    return found != followers.end() && now_ns < found->second.refused_until_ns;
  };
  return refuses(holders_) || refuses(distances_);
}

}  // namespace kiwi::raft
