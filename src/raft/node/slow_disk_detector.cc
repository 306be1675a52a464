#include "raft/node/slow_disk_detector.h"

#include <algorithm>

namespace kiwi::raft {

SlowDiskDetector::Verdict SlowDiskDetector::Observe(const Sample& sample) {
  // Cap each sample, because a pause of the whole process says nothing about its disk.
  const int64_t elapsed_ns =
      std::min(sample.now_ns - last_sample_ns_.value_or(sample.now_ns), kToleranceNs / 8);
  last_sample_ns_ = sample.now_ns;
  if (watched_ && sample.persisted_index >= watched_->index) watched_.reset();
  if (!watched_) {
    if (sample.persisted_index < sample.last_index)
      watched_ = {.index = sample.last_index, .since_ns = sample.now_ns};
    lag_ns_ = std::max<int64_t>(0, lag_ns_ - elapsed_ns);
    return Verdict::kHealthy;
  }

  const int64_t age_ns = sample.now_ns - watched_->since_ns;
  if (!watched_->peers_took_ns && sample.commit_index >= watched_->index)
    watched_->peers_took_ns = age_ns;
  const bool lags = watched_->peers_took_ns &&
                    age_ns >= std::max(kLagNsMin, kLagFactor * *watched_->peers_took_ns);
  lag_ns_ = std::max<int64_t>(0, lag_ns_ + (lags ? elapsed_ns : -elapsed_ns / 2));
  if (lag_ns_ < kToleranceNs) return Verdict::kHealthy;
  lag_ns_ = kToleranceNs;
  return age_ns >= kToleranceNs ? Verdict::kHung : Verdict::kSlow;
}

}  // namespace kiwi::raft
