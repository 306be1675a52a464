// Estimates how long a restart would replay the log, and weighs that against the cost of the
// checkpoint that would shorten the replay (docs/decisions/055-checkpoint-pacing.md).
#pragma once

#include <cstdint>

#include "raft/node/node_options.h"

namespace kiwi::raft {

// Returns the processor time that the calling thread has used. This is a system call.
int64_t ThreadProcessorNs();

// Measures how much of the time for applying an entry a replay would spend again. A thread may have
// only one timer at a time.
//
// A short entry counts with its elapsed time, which needs no system call. A long entry may have
// waited for a lock, the disk or a processor, so it counts with the thread's processor time.
class ReplayTimer {
 public:
  // The arguments of both methods are readings of Ticks::Now().
  explicit ReplayTimer(uint64_t start);
  int64_t Stop(uint64_t end) const;

  // Hides its lifetime from the calling thread's timer, if there is one. Use it for work that is
  // not in the log, such as a read that is attached to a write. Instances must not nest.
  class Exclusion {
   public:
    Exclusion();
    ~Exclusion();
    Exclusion(const Exclusion&) = delete;
    Exclusion& operator=(const Exclusion&) = delete;

   private:
    const uint64_t start_;
  };

 private:
  const uint64_t start_;
};

// Returns the estimated time for reading an entry of this size from the log at a restart.
int64_t LogReadNs(uint64_t entry_bytes);

// Predicts how long a checkpoint takes if it never pauses.
class CheckpointCost {
 public:
  // Records a successful checkpoint, which has turned a state of `state_bytes` in memory into
  // `saved_bytes` before compression.
  void Record(uint64_t state_bytes, uint64_t saved_bytes, int64_t processor_ns);
  int64_t EstimateNs(uint64_t state_bytes) const;

 private:
  uint64_t last_state_bytes_ = 0;
  double last_ns_ = 0;
};

// Decides whether a replay is long enough to justify a checkpoint.
class ReplayLimit {
 public:
  // `stagger` is at least 1, and lengthens all times, so that members differ.
  ReplayLimit(const CheckpointPolicy& policy, int64_t checkpoint_ns, double stagger);

  // Returns true if a running node should begin a checkpoint. `rest_ns` is the time since the last
  // one ended.
  bool Due(int64_t replay_ns, int64_t rest_ns) const;
  // Returns true if a running checkpoint must not pause, because the replay is long and has grown
  // faster than the checkpoint's `progress`, which is from 0 to 1.
  bool Urgent(int64_t replay_ns, int64_t growth_ns, double progress) const;
  // Returns true if a node that is shutting down should wait for a checkpoint, of which the share
  // `progress` is already written.
  bool PaysAtShutdown(int64_t replay_ns, double progress, int64_t time_left_ns) const;

 private:
  double checkpoint_ns_;
  double tolerated_ns_;  // A shorter replay never justifies a checkpoint.
  double weighted_ns_;   // checkpoint_ns_, weighted by the policy
};

}  // namespace kiwi::raft
