// Keeps recent samples of a few important metrics, for INFO history and RAFT.STATUS HISTORY.
#pragma once

#include <algorithm>
#include <array>
#include <cstddef>
#include <cstdint>
#include <deque>
#include <string_view>

#include "base/mutex.h"

namespace kiwi::metrics {

// Thread-safe.
class History {
 public:
  static constexpr std::array<std::string_view, 13> kNames = {"unix_ms",
                                                              "commands_per_second",
                                                              "clients",
                                                              "queued_batches",
                                                              "network_threads",
                                                              "storage_threads",
                                                              "backpressure_events",
                                                              "term",
                                                              "commit_index",
                                                              "applied_index",
                                                              "lag_entries",
                                                              "resident_bytes",
                                                              "keyspace_bytes"};
  using Sample = std::array<int64_t, kNames.size()>;
  // Keeps the history at about 1 MB, regardless of the configured span.
  static constexpr size_t kSamplesMax = 10'000;
  static constexpr size_t kRecentMax = kSamplesMax / 2;

  // Sets how many calls of Add the history spans, which is at least one. The newest kRecentMax
  // samples are all kept. Older ones are thinned out evenly, as far as kSamplesMax requires.
  void SetSpan(size_t samples) {
    MutexLock lock(mu_);
    recent_max_ = std::clamp<size_t>(samples, 1, kRecentMax);
    const size_t older = samples - std::min(samples, recent_max_);
    stride_ = std::max<size_t>(1, DivideUp(older, kSamplesMax - kRecentMax));
    older_max_ = DivideUp(older, stride_);
    Trim();
  }
  void Add(const Sample& sample) {
    MutexLock lock(mu_);
    recent_.push_back(sample);
    Trim();
  }
  // Returns the samples, oldest first.
  std::deque<Sample> Samples() const {
    MutexLock lock(mu_);
    std::deque<Sample> samples = older_;
    samples.insert(samples.end(), recent_.begin(), recent_.end());
    return samples;
  }

 private:
  static size_t DivideUp(size_t a, size_t b) { return (a + b - 1) / b; }

  void Trim() KIWI_REQUIRES(mu_) {
    for (; recent_.size() > recent_max_; recent_.pop_front()) {
      if (aged_++ % stride_ == 0) older_.push_back(recent_.front());
    }
    while (older_.size() > older_max_) older_.pop_front();
  }

  mutable Mutex mu_;
  size_t recent_max_ KIWI_GUARDED_BY(mu_) = 1;
  size_t older_max_ KIWI_GUARDED_BY(mu_) = 0;
  size_t stride_ KIWI_GUARDED_BY(mu_) = 1;  // older_ gets one in this many samples.
  size_t aged_ KIWI_GUARDED_BY(mu_) = 0;    // The number of samples that have left recent_.
  std::deque<Sample> recent_ KIWI_GUARDED_BY(mu_);
  std::deque<Sample> older_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::metrics
