// Two scalers decide the sizes of the thread pools. Neither has a clock or a thread: times are part
// of the observations, and the caller resizes the pools.
//
// PoolScaler handles one pool. The pool grows while its load is high, and shrinks after its load
// has been low for a while. The scaler learns from the results:
//  - A growth has failed if it neither raised the throughput, nor lowered the load at the same
//    throughput. It is reverted, and the pool may not grow for a time that doubles with each
//    failure, because more threads do not make a disk faster. The baseline throughput is
//    measured only under high load, so that a rising load does not count as a gain.
//  - If the pool has to grow again soon after it shrank, the next shrink waits twice as long.
#pragma once

#include <cstdint>
#include <deque>
#include <string_view>

namespace kiwi::runtime {

struct PoolScalerOptions {
  int min = 1;
  int max = 8;
  int grow_by = 1;
  int shrink_by = 1;
  // Time of high load before the pool grows. The throughput for comparison is measured during this
  // time.
  int64_t grow_sustain_ms = 50;
  int64_t shrink_sustain_ms = 2000;  // time of low load before it shrinks, and between two shrinks
  int64_t evaluate_after_ms =
      300;                       // time until a growth is evaluated; no other growth happens before
  double min_gain = 0.03;        // relative gain in throughput that a growth must bring
  int64_t cooldown_ms = 10'000;  // after a failed growth; doubles up to cooldown_max_ms
  int64_t cooldown_max_ms = 160'000;
};

enum class Pressure : uint8_t { kLow, kBetween, kHigh };

struct PoolInput {
  int64_t now_ms = 0;
  int threads = 0;  // current number
  Pressure pressure = Pressure::kBetween;
  double load = 0;             // load as a number for comparisons; 1 is the high threshold
  uint64_t commands_done = 0;  // total
  bool may_grow = true;        // false: backpressure, or the other pool must grow first
  bool may_shrink = false;     // the load is low enough for fewer threads
};

enum class ResizeCause : uint8_t { kBounds, kHighPressure, kLowPressure, kFailedGrowth };
std::string_view ResizeCauseName(ResizeCause cause);

// One change of a pool's size, and its result.
struct ResizeRecord {
  int64_t at_ms = 0;
  int from = 0;
  int to = 0;
  ResizeCause cause = ResizeCause::kBounds;
  double throughput_before = 0;  // commands per second
  double throughput_after = -1;  // -1: not evaluated (yet, or because of another change)
  // For a growth, the time since the last observation at which growing was not needed or not
  // allowed. An upper bound of the reaction time.
  int64_t reaction_ms = 0;
};

struct ResizeTotals {
  uint64_t grown = 0;
  uint64_t shrunk = 0;
  uint64_t failed_growths = 0;  // reverted growths, which also count in `shrunk`
};

// Not thread-safe.
class PoolScaler {
 public:
  explicit PoolScaler(const PoolScalerOptions& options) : options_(options) {}

  // Returns the size that the pool should have.
  int Evaluate(const PoolInput& in);
  // True between a growth and its evaluation.
  bool evaluating() const { return evaluating_; }
  bool WantsToGrow(const PoolInput& in) const;
  int64_t cooldown_until_ms() const { return cooldown_until_ms_; }
  // At most kHistory changes, the latest one last.
  const std::deque<ResizeRecord>& history() const { return history_; }
  const ResizeTotals& totals() const { return totals_; }
  void SetOptions(const PoolScalerOptions& options) { options_ = options; }

  static constexpr size_t kHistory = 64;

 private:
  // Start of a throughput measurement.
  struct Mark {
    int64_t at_ms = -1;
    uint64_t commands = 0;
  };
  int Change(const PoolInput& in, int to, ResizeCause cause);
  int Grow(const PoolInput& in);
  int EvaluateGrowth(const PoolInput& in);
  int MaybeShrink(const PoolInput& in);
  void Track(const PoolInput& in);
  double ThroughputSinceMark(const PoolInput& in) const;
  int64_t ReversalWindowMs()
      const;  // a growth within this time after a shrink counts as its reversal

  PoolScalerOptions options_;
  int64_t high_since_ms_ = -1;  // -1: not high
  int64_t calm_at_ms_ = -1;     // last observation at which no growth was pending
  int64_t low_since_ms_ = -1;
  Mark mark_;  // the last resize, or the start of high load
  bool evaluating_ = false;
  double load_before_ = 0;
  int64_t last_shrink_ms_ = -1;
  int shrink_patience_ = 1;  // factor for shrink_sustain_ms
  int64_t cooldown_until_ms_ = 0;
  int64_t next_cooldown_ms_ = 0;
  std::deque<ResizeRecord> history_;
  ResizeTotals totals_;
};

}  // namespace kiwi::runtime