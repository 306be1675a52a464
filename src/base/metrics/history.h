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
  // Keeps the history at about 1 MB, regardless of the configured size.
  static constexpr size_t kSamplesMax = 10'000;

  // Sets the number of samples to keep, which is at least one.
  void SetSize(size_t samples) {
    MutexLock lock(mu_);
    size_ = std::clamp<size_t>(samples, 1, kSamplesMax);
    Trim();
  }
  void Add(const Sample& sample) {
    MutexLock lock(mu_);
    samples_.push_back(sample);
    Trim();
  }
  // Returns the samples, oldest first.
  std::deque<Sample> Samples() const {
    MutexLock lock(mu_);
    return samples_;
  }

 private:
  void Trim() KIWI_REQUIRES(mu_) {
    while (samples_.size() > size_) samples_.pop_front();
  }

  mutable Mutex mu_;
  size_t size_ KIWI_GUARDED_BY(mu_) = 1;
  std::deque<Sample> samples_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::metrics
