// Measures, on a leader, how long commits wait for the holders of read leases, and refuses leases
// to the followers that cost too much. Guarded by the core's lock. Times are monotonic nanoseconds.
#pragma once

#include <cstdint>
#include <map>

#include "base/clock.h"
#include "raft/core/core.h"

namespace kiwi::raft {

class HoldMonitor {
 public:
  // A follower is refused for `backoff_ns` at first, and twice as long at each repetition.
  explicit HoldMonitor(int64_t backoff_ns) : backoff_ns_(backoff_ns) {}

  // Call after each change of the core. Reads the clock only when a wait begins or ends.
  void Observe(const Core& core, Clock& clock);
  bool Refuses(NodeId follower, int64_t now_ns) const;
  // Returns the total time for which some commit was held.
  int64_t held_ns() const { return held_ns_; }
  uint64_t backoffs() const { return backoffs_; }

 private:
  struct Holder {
    int64_t repaid_at_ns = 0;  // when its delays will be within its share of the time again
    int64_t backoff_ns = 0;    // the length of its last refusal
    int64_t refused_until_ns = 0;
  };

  void EndWait(const Core& core, int64_t now_ns);

  const int64_t backoff_ns_;
  Core::HeldCommit watched_;  // The index is 0 between waits.
  int64_t since_ns_ = 0;
  std::map<NodeId, Holder> holders_;
  int64_t held_ns_ = 0;
  uint64_t backoffs_ = 0;
};

}  // namespace kiwi::raft
