#pragma once

#include <cstdint>
#include <optional>

#include "raft/core/types.h"

namespace kiwi::raft {

// Detects that a leader's disk hangs, or is far slower than its peers'.
//
// Peers can commit an entry without the leader's own copy. The detector watches one entry at a
// time, and compares their time with the leader's. If all disks are slow, the peers are never far
// ahead.
//
// A pure state machine; not thread-safe. Times are monotonic nanoseconds.
class SlowDiskDetector {
 public:
  struct Sample {
    int64_t now_ns = 0;
    LogIndex last_index = 0;
    LogIndex commit_index = 0;
    LogIndex persisted_index = 0;  // durable on the leader's own disk
  };
  enum class Verdict : uint8_t { kHealthy, kSlow, kHung };

  // The disk lags while it has taken this long for an entry, and this many times longer than the peers.
  static constexpr int64_t kLagNsMin = 50'000'000;
  static constexpr int64_t kLagFactor = 4;
  // The disk is slow once its accumulated lag reaches this, and hung if a single entry caused it.
  static constexpr int64_t kToleranceNs = 1'000'000'000;

  // Call on each tick while the node leads.
  Verdict Observe(const Sample& sample);

 private:
  struct Watched {
    LogIndex index = 0;
    int64_t since_ns = 0;
    std::optional<int64_t> peers_took_ns;
  };

  std::optional<Watched> watched_;
  std::optional<int64_t> last_sample_ns_;
  int64_t lag_ns_ = 0;
};

}  // namespace kiwi::raft
