#include "raft/node/hold_monitor.h"

#include <algorithm>

#include "base/log.h"

namespace kiwi::raft {
namespace {

// Some follower is always the last one, so this much of each wait is the normal price of a lease.
constexpr int64_t kFreeHoldNs = 2 * kNsPerMs;
// Beyond that, a holder may delay commits for one part in kHoldShareDivisor of the time. It is
// refused once it is kHoldExcessNsMax over that share.
constexpr int64_t kHoldShareDivisor = 8;
constexpr int64_t kHoldExcessNsMax = 200 * kNsPerMs;
constexpr int64_t kLeaseBackoffFactorMax = 30;

}  // namespace

void HoldMonitor::Observe(const Core& core, Clock& clock) {
  const Core::HeldCommit held = core.held_commit();
  if (watched_.index != 0) {
    if (held.index != 0 && core.commit_index() < watched_.index) {
      watched_.holder = held.holder;  // The last holder that the commit waits for gets the blame.
      return;
    }
    EndWait(core, clock.MonotonicNs());
  }
  watched_ = held;
  if (held.index != 0) since_ns_ = clock.MonotonicNs();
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

  const bool expired = progress->marked() < watched_.index;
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

bool HoldMonitor::Refuses(NodeId follower, int64_t now_ns) const {
  const auto found = holders_.find(follower);
  return found != holders_.end() && now_ns < found->second.refused_until_ns;
}

}  // namespace kiwi::raft
