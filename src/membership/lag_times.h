#pragma once

#include <cstddef>
#include <cstdint>
#include <vector>

#include "base/mutex.h"
#include "raft/core/core.h"

namespace kiwi::membership {

struct PeerLag {
  int64_t entries = 0;  // -1 if unknown
  int64_t ms = 0;  // age of the oldest entry that the peer is known to lack
};

// Samples the length of the log over time, to tell how far a peer lags behind the leader.
// Thread-safe. All times come from one monotonic clock.
class LagTimes {
 public:
  // Call a few times per second, also on followers, because they may become the leader.
  void AddSample(int64_t now_ms, raft::LogIndex last_index) KIWI_EXCLUDES(mu_);
  // Returns the lag of a peer of this leader. `heard_ms` is the last contact with the peer, or -1.
  PeerLag LagOf(const raft::Core::PeerProgress& peer, int64_t heard_ms, raft::LogIndex last_index,
                int64_t now_ms) const KIWI_EXCLUDES(mu_);

  static constexpr size_t kSamplesMax = 1000;

 private:
  struct Sample {
    int64_t ms = 0;
    raft::LogIndex index = 0;
  };

  void DropOneSample(int64_t now_ms) KIWI_REQUIRES(mu_);

  mutable Mutex mu_;
  std::vector<Sample> samples_ KIWI_GUARDED_BY(mu_);  // ascending in both fields
};

}  // namespace kiwi::membership
