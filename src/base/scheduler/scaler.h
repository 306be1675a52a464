// Two scalers decide the sizes of the thread pools. Neither has a clock or a thread: times are part
// of the observations, and the caller resizes the pools.
#pragma once

#include <cstddef>
#include <cstdint>
#include <deque>
#include <string_view>
#include <vector>

namespace kiwi::scheduler {

// --- one pool ---
//
// PoolScaler sizes one pool. The pool grows while its load is high, and shrinks after its load has
// been low for a while. The scaler also learns from the results:
//
// - A growth has failed if it neither raised the throughput nor shortened the wait for a thread at
//   the same throughput. More threads do not make a disk faster, for example, and threads that are
//   less busy are no gain. A failed growth is reverted, and the pool may not grow again during a
//   cooldown that doubles with each failure. The baseline is measured only under high load, so that
//   rising demand does not count as a gain. A pause of the load is no loss: the verdict waits.
// - The latest growth is judged again after each period of shrink_sustain_ms, and is undone once it
//   shows no gain. If the work has changed and needs the thread, the pool grows with a new
//   baseline.
// - If the pool has to grow again soon after it shrank, the next shrink waits twice as long.

struct PoolScalerOptions {
  int min = 1;
  int max = 8;
  int grow_by = 1;
  int shrink_by = 1;
  // How long the load must stay high before the pool grows. The baseline throughput is measured
  // during this time.
  int64_t grow_sustain_ms = 50;
  // How long the load must stay low before the pool shrinks, and between two shrinks.
  int64_t shrink_sustain_ms = 2000;
  // Growing the pool counts as a success if throughput rises by at least this fraction of the
  // growth: with 0.25, by 25 % for a second thread, and by 5 % for a sixth.
  double min_gain = 0.25;
  // The pause after a failed growth. Each further failure doubles it, up to 16 times this value.
  int64_t cooldown_ms = 10'000;
};

enum class Pressure : uint8_t { kLow, kBetween, kHigh };

struct PoolInput {
  int64_t now_ms = 0;
  int threads = 0;  // The pool's current size.
  Pressure pressure = Pressure::kBetween;
  double waiting = 0;          // The wait for a thread; 1 is the threshold for growing.
  uint64_t commands_done = 0;  // Total since startup.
  // Tasks wait for threads that are blocked. The pool then grows whatever its throughput does.
  bool stalled = false;
  bool may_grow = true;     // False if another thread cannot help, however high the load is.
  bool may_shrink = false;  // the load is low enough for fewer threads
};

enum class ResizeCause : uint8_t { kBounds, kHighPressure, kLowPressure, kFailedGrowth, kNoGain };
std::string_view ResizeCauseName(ResizeCause cause);

// One change of a pool's size, and its result.
struct ResizeRecord {
  int64_t at_ms = 0;
  int from = 0;
  int to = 0;
  ResizeCause cause = ResizeCause::kBounds;
  double throughput_before = 0;  // commands per second
  double throughput_after = -1;  // -1 if the change has not been evaluated.
  // If the pool grew, an upper bound on the scaler's reaction time: the time since the last
  // observation at which growing was not needed or not allowed.
  int64_t reaction_ms = 0;
};

struct ResizeTotals {
  uint64_t grown = 0;
  uint64_t shrunk = 0;
  // Growths that did not help and were reverted. Each also counts in `shrunk`.
  uint64_t failed_growths = 0;
};

// Not thread-safe.
class PoolScaler {
 public:
  explicit PoolScaler(const PoolScalerOptions& options) : options_(options) {}

  // Returns the size that the pool should have.
  int Evaluate(const PoolInput& in);
  // True while the pool has grown and the effect has not been evaluated yet.
  bool evaluating() const { return evaluating_; }
  void NoteCalm(int64_t now_ms) { calm_at_ms_ = now_ms; }  // See Scaler::NoteIdleUntil.
  bool WantsToGrow(const PoolInput& in) const;
  int64_t cooldown_until_ms() const { return cooldown_until_ms_; }
  // The last kHistory resizes, oldest first.
  const std::deque<ResizeRecord>& history() const { return history_; }
  const ResizeTotals& totals() const { return totals_; }
  void SetOptions(const PoolScalerOptions& options) { options_ = options; }

  static constexpr size_t kHistory = 64;

 private:
  // A measurement that is under way.
  struct Window {
    static Window From(const PoolInput& in) {
      return {.at_ms = in.now_ms, .commands = in.commands_done};
    }
    void Add(const PoolInput& in);
    // Leaves out the interval between two observations.
    void Skip(const PoolInput& from, const PoolInput& to);
    double ThroughputUntil(const PoolInput& in) const;
    double MeanWaiting() const;

    int64_t at_ms = -1;
    uint64_t commands = 0;  // PoolInput::commands_done at its start.
    double waiting_sum = 0;
    int observations = 0;
    bool stalled = false;
  };
  // A growth that is in force, with the means of the window before it.
  struct Growth {
    int from = 0;
    int to = 0;
    double throughput = 0;
    double waiting = 0;
  };
  int Change(const PoolInput& in, int to, ResizeCause cause);
  int Grow(const PoolInput& in);
  int EvaluateGrowth(const PoolInput& in);
  int MaybeShrink(const PoolInput& in);
  void Track(const PoolInput& in);
  // Returns true if `trial_` is better than the baseline of the growth.
  bool Helps(const Growth& growth, const PoolInput& in) const;
  // If the pool grows within this time after shrinking, the shrink counts as premature.
  int64_t ReversalWindowMs() const;

  PoolScalerOptions options_;
  PoolInput previous_;
  int64_t high_since_ms_ = -1;  // -1 while the load is not high.
  int64_t calm_at_ms_ = -1;     // When growing was last unnecessary or not allowed.
  int64_t low_since_ms_ = -1;
  Window baseline_;              // Begins at each resize, and with each period of high load.
  Window trial_;                 // Begins at each resize, and after each verdict.
  std::vector<Growth> growths_;  // Oldest first.
  bool evaluating_ = false;
  int64_t last_shrink_ms_ = -1;
  // Multiplier for shrink_sustain_ms. Doubles whenever a shrink turns out to be premature.
  int shrink_patience_ = 1;
  int64_t cooldown_until_ms_ = 0;
  int64_t next_cooldown_ms_ = 0;
  double failed_throughput_ = 0;  // The baseline of the growth that has caused the cooldown.
  std::deque<ResizeRecord> history_;
  ResizeTotals totals_;
};

// --- both pools ---
//
// Scaler combines the network pool and the storage pool. The network pool does not grow while the
// storage pool is too slow, needs to grow, or is busy with the trial of a growth, because more
// loops would only lengthen its queue. Nor does it grow while backpressure events are frequent.

struct ScalerOptions {
  // Interval between two evaluations. With a grow_sustain_ms of 50, a pool reacts within 100 ms.
  int64_t interval_ms = 25;
  PoolScalerOptions network = {.min = 1, .max = 4};
  PoolScalerOptions storage = {.min = 1, .max = 8};

  // How busy the threads of a pool are, in percent of their time. A pool shrinks only while the
  // recent average is at most the low value, and its queue is at most its own low threshold.
  double busy_high_percent = 80;
  double busy_low_percent = 30;

  // The network pool grows if too many sessions wait for their turn, or if the loops are busy while
  // a core is idle. The queue is the sum over all loops.
  double network_queue_high = 256;
  double network_queue_low = 16;

  // The storage pool grows only while tasks are queued and the workers are busy. In addition, the
  // queue must be long, or the time from dequeuing a task to its completion.
  double storage_queue_high = 64;
  double storage_queue_low = 4;
  int64_t response_high_us = 20'000;

  // The network pool stops growing while there are more than backpressure_rate_max backpressure
  // events per second, and for backpressure_pause_ms afterwards.
  double backpressure_rate_max = 10;
  int64_t backpressure_pause_ms = 2000;
};

struct Observation {
  int64_t now_ms = 0;  // monotonic
  int network_threads = 0;
  size_t network_queued = 0;        // The sessions that wait for their turn, on all loops.
  double network_busy_percent = 0;  // The mean of the loops since the last observation.
  double idle_cores = 0;            // Needed only while network_busy_percent is high.
  int storage_threads = 0;
  size_t storage_queued = 0;
  double storage_busy_percent = 0;  // The share of the workers that run a task.
  int64_t response_us = 0;
  int64_t storage_stalled_ms = 0;  // For how long tasks have been queued while none has finished.
  int storage_reads = 0;           // Reads of the cold store that are under way.
  // Totals since the start.
  uint64_t backpressure_events = 0;
  uint64_t commands_done = 0;
  uint64_t low_batches = 0;  // The Heavy and Low ones that the present loops have run.
};

struct ScalerDecision {
  int network_threads = 0;
  int storage_threads = 0;
  bool backpressure_pause = false;  // Backpressure keeps the network pool from growing.
  bool storage_first = false;
};

// Not thread-safe.
class Scaler {
 public:
  explicit Scaler(const ScalerOptions& options);

  ScalerDecision Evaluate(const Observation& o);
  // Notes that there was no load since the last evaluation, so that it counts in no reaction time.
  void NoteIdleUntil(int64_t now_ms) {
    network_.NoteCalm(now_ms);
    storage_.NoteCalm(now_ms);
  }

  const PoolScaler& network() const { return network_; }
  const PoolScaler& storage() const { return storage_; }
  // Moving averages of the observed values, by which the pools shrink.
  double network_busy_percent() const { return average_network_busy_percent_; }
  double storage_busy_percent() const { return average_storage_busy_percent_; }
  void SetOptions(const ScalerOptions& options);

 private:
  struct Sample {
    int64_t at_ms;
    uint64_t events;
  };
  bool BackpressurePauses(const Observation& o);
  void AverageBusy(const Observation& o);
  PoolInput NetworkInput(const Observation& o) const;
  PoolInput StorageInput(const Observation& o) const;

  ScalerOptions options_;
  PoolScaler network_;
  PoolScaler storage_;
  // Samples of the backpressure event counter that span at least a second.
  std::deque<Sample> backpressure_;
  int64_t pause_until_ms_ = 0;
  int64_t observed_at_ms_ = 0;
  uint64_t low_batches_ = 0;
  int64_t low_until_ms_ = 0;  // A second after low_batches_ last grew.
  double average_network_busy_percent_ = 0;
  double average_storage_busy_percent_ = 0;
};

}  // namespace kiwi::scheduler
