// Scaler combines the network pool and the storage pool. The network pool does not grow while the
// storage pool is too slow, needs to grow, or has a growth under evaluation, because more loops
// would only lengthen its queue. Nor does it grow while backpressure events are frequent.
#pragma once

#include <cstddef>
#include <cstdint>
#include <deque>

#include "runtime/pool_scaler.h"

namespace kiwi::runtime {

struct ScalerOptions {
  // Interval between two evaluations. With a grow_sustain_ms of 50, a pool reacts within 100 ms.
  int64_t interval_ms = 25;
  PoolScalerOptions network = {.min = 1, .max = 4};
  PoolScalerOptions storage = {.min = 1, .max = 8};

  // The network pool has two signals: the number of parsed commands that wait for the channel, and
  // the delay of one loop iteration. The load is high if either is high, and low if both are low.
  // Both are summed over all loops to evaluate a growth; otherwise every growth would seem to help.
  // The pool may shrink if the same total delay, spread over fewer loops, would still be low.
  double network_queue_high = 256;
  double network_queue_low = 16;
  int64_t loop_delay_high_us = 2000;
  int64_t loop_delay_low_us = 1500;

  // Storage pool: number of queued tasks, and time from taking a task to its end.
  double storage_queue_high = 64;
  double storage_queue_low = 4;
  int64_t response_high_us = 20'000;
  int64_t response_low_us = 5000;

  // Backpressure events per second above which the network pool does not grow, and how long the
  // pause lasts after the rate has dropped.
  double backpressure_rate_max = 10;
  int64_t backpressure_pause_ms = 2000;
};

struct Observation {
  int64_t now_ms = 0;  // monotonic
  int network_threads = 0;
  size_t network_queued = 0;
  int64_t loop_delay_us = 0;      // slowest loop
  int64_t loop_delay_sum_us = 0;  // sum over all loops
  int storage_threads = 0;
  size_t storage_queued = 0;
  int64_t response_us = 0;
  // Totals since the start.
  uint64_t backpressure_events = 0;
  uint64_t commands_done = 0;
};

struct ScalerDecision {
  int network_threads = 0;
  int storage_threads = 0;
  bool backpressure_pause = false;  // reason why the network pool does not grow
  bool storage_first = false;
};

// Not thread-safe.
class Scaler {
 public:
  explicit Scaler(const ScalerOptions& options);

  ScalerDecision Evaluate(const Observation& o);

  const PoolScaler& network() const { return network_; }
  const PoolScaler& storage() const { return storage_; }
  void SetOptions(const ScalerOptions& options);

 private:
  struct Sample {
    int64_t at_ms;
    uint64_t events;
  };
  bool BackpressurePauses(const Observation& o);
  PoolInput NetworkInput(const Observation& o);
  PoolInput StorageInput(const Observation& o) const;

  ScalerOptions options_;
  PoolScaler network_;
  PoolScaler storage_;
  std::deque<Sample> backpressure_;  // events of the last second
  int64_t pause_until_ms_ = 0;
  double average_delay_sum_us_ = 0;
};

}  // namespace kiwi::runtime
