// Decides, on a leader, which followers would delay writes too much if they held a read lease.
// Two measurements can refuse a follower:
//
//   - The cost per write. The follower usually answers heartbeats more than a few milliseconds
//     after the quorum. Heartbeats show this before any write has paid for it.
//   - The cost per second. Commits wait for the holder for a large share of the time, or until its
//     lease expires. This catches stalls, and a holder that is slow only with entries.
//
// Guarded by the core's lock. Times are monotonic nanoseconds.
#pragma once

#include <bitset>
#include <cstdint>
#include <deque>
#include <map>

#include "base/clock.h"
#include "raft/core/core.h"

namespace kiwi::raft {

class HoldMonitor {
 public:
  // The interval of Observe while leases are outstanding. A much longer gap means that the leader
  // itself did not run, so no follower is charged for it.
  static constexpr int64_t kPulseNs = 5 * kNsPerMs;

  // A distant follower is refused until `backoff_ns` after its last late answer. A holder that has
  // delayed commits is refused for `backoff_ns` at first, and twice as long at each repetition.
  explicit HoldMonitor(int64_t backoff_ns) : backoff_ns_(backoff_ns) {}

  // Call after each change of the core, and every kPulseNs until Core::LeasesDrained. Reads the
  // clock only while a commit is held.
  void Observe(const Core& core, Clock& clock);
  // Call after the core has handled a heartbeat response.
  void OnHeartbeatResponse(const Core& core, NodeId from, int64_t now_ns);
  bool Refuses(NodeId follower, int64_t now_ns) const;
  // Returns the total time for which some commit was held while this leader ran.
  int64_t held_ns() const { return held_ns_; }
  uint64_t backoffs() const { return backoffs_; }

 private:
  struct Holder {
    int64_t repaid_at_ns = 0;  // when its delays will be within its share of the time again
    int64_t backoff_ns = 0;    // the length of its last refusal
    int64_t refused_until_ns = 0;
  };
  struct Distance {
    std::bitset<20> late;      // one bit for each recent heartbeat
    int64_t quorum_at_ns = 0;  // of the quorum's newest round at the last sample
    int64_t refused_until_ns = 0;
  };
  struct QuorumRound {
    uint64_t round = 0;
    int64_t at_ns = 0;  // when a quorum had answered it
  };

  void EndWait(const Core& core, int64_t now_ns);
  void NoteQuorumRound(const Core& core, int64_t now_ns);

  const int64_t backoff_ns_;
  Core::HeldCommit watched_;  // The index is 0 between waits.
  int64_t since_ns_ = 0;      // The start of the wait, moved forward by the leader's pauses.
  int64_t observed_ns_ = 0;
  bool paused_ = false;  // The leader did not run for a part of the wait.
  std::map<NodeId, Holder> holders_;
  int64_t held_ns_ = 0;
  uint64_t backoffs_ = 0;

  Term term_ = 0;
  std::deque<QuorumRound> quorum_rounds_;  // The latest ones of term_, in ascending order.
  std::map<NodeId, Distance> distances_;
};

}  // namespace kiwi::raft
