#include "membership/lag_times.h"

#include <algorithm>

namespace kiwi::membership {

void LagTimes::AddSample(int64_t now_ms, raft::LogIndex last_index) {
  MutexLock lock(mu_);
  // A new leader may have truncated this log.
  while (!samples_.empty() && samples_.back().index > last_index) samples_.pop_back();
  if (!samples_.empty() && samples_.back().index == last_index) return;
  samples_.push_back({now_ms, last_index});
  if (samples_.size() > kSamplesMax) DropOneSample(now_ms);
}

// Drops the sample that leaves the smallest gap for its age. The samples thus reach back to the
// start, and the error stays a small share of any lag.
void LagTimes::DropOneSample(int64_t now_ms) {
  size_t best = 0;
  double best_share = 0;
  for (size_t i = 1; i + 1 < samples_.size(); ++i) {
    const double share = static_cast<double>(samples_[i + 1].ms - samples_[i - 1].ms) /
                         static_cast<double>(now_ms - samples_[i + 1].ms + 1);
    if (best != 0 && share >= best_share) continue;
    best = i;
    best_share = share;
  }
  samples_.erase(samples_.begin() + static_cast<ptrdiff_t>(best));
}

PeerLag LagTimes::LagOf(const raft::Core::PeerProgress& peer, int64_t heard_ms,
                        raft::LogIndex last_index, int64_t now_ms) const {
  MutexLock lock(mu_);
  raft::LogIndex has = peer.match;
  if (peer.match == 0) {
    // The peer has acknowledged nothing to this leader. Its log ends no later than the leader's
    // probe, and no later than this log did when the peer fell silent.
    has = peer.next - 1;
    const auto silent = std::ranges::lower_bound(samples_, heard_ms, {}, &Sample::ms);
    if (heard_ms >= 0 && silent != samples_.end()) has = std::min(has, silent->index);
  }
  PeerLag lag{.entries = static_cast<int64_t>(last_index - std::min(last_index, has))};
  const auto missing = std::ranges::upper_bound(samples_, has, {}, &Sample::index);
  if (lag.entries > 0 && missing != samples_.end())
    lag.ms = std::max<int64_t>(0, now_ms - missing->ms);
  if (peer.match == 0 && heard_ms < 0) lag.entries = -1;
  return lag;
}

}  // namespace kiwi::membership
