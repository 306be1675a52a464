// Keeps the counters of the server and of each command, for INFO, LATENCY HISTOGRAM and the
// metrics.
//
// A thread records only into its own block (metrics/thread_blocks.h), which takes about 2 ns per
// command. Readers sum the blocks. A reset stores the sums and subtracts them from then on, so it
// needs no synchronization with the writers.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/mutex.h"
#include "commands/core/diagnostics_view.h"
#include "commands/core/info_stats.h"
#include "metrics/histogram.h"
#include "metrics/thread_blocks.h"
#include "request/slot_counters.h"
#include "runtime/priority.h"

namespace kiwi::request {

enum class Counter : uint8_t {
  kConnectionsReceived,
  kConnectionsRejected,
  kCommandsProcessed,
  kInputBytes,
  kOutputBytes,
  kKeyspaceHits,
  kKeyspaceMisses,
  kErrorReplies,
  kEvictedKeys,
  kEvictedClients,
  kInputLimitCloses,
  kOutputLimitCloses,
  kStaleReadsRefused,
  kRequests,  // Critical requests. One counter for each lower priority follows.
  // Must stay last, because kCounterCount depends on it.
  kRequestsOfLow = kRequests + static_cast<uint8_t>(runtime::Priority::kLow),
};
inline constexpr size_t kCounterCount = static_cast<size_t>(Counter::kRequestsOfLow) + 1;
constexpr Counter RequestsOf(runtime::Priority priority) {
  return static_cast<Counter>(static_cast<uint8_t>(Counter::kRequests) +
                              static_cast<uint8_t>(priority));
}

// The counters of one thread. Only that thread may call the methods.
class StatsBlock {
 public:
  // `tracking` says whether durations go into histograms. It must outlive the block.
  StatsBlock(int command_count, const std::atomic<bool>* tracking);

  void Add(Counter counter, uint64_t n = 1) {
    metrics::Bump(counters_[static_cast<size_t>(counter)], n);
  }

  // Counts one executed call.
  void Record(int command_id, uint64_t ns) {
    Cell& cell = cells_[static_cast<size_t>(command_id)];
    metrics::Bump(cell.calls, 1);
    metrics::Bump(cell.nanoseconds, ns);
    if (!tracking_->load(std::memory_order_relaxed)) return;
    Buckets* buckets = cell.buckets.load(std::memory_order_relaxed);
    if (buckets == nullptr) [[unlikely]]
      buckets = MakeBuckets(cell);
    metrics::Bump((*buckets)[metrics::FineBuckets::BucketOf(ns)], 1);
  }
  void RecordFailed(int command_id) {
    metrics::Bump(cells_[static_cast<size_t>(command_id)].failed, 1);
  }
  void RecordRejected(int command_id) {
    metrics::Bump(cells_[static_cast<size_t>(command_id)].rejected, 1);
  }
  // Counts an error reply under its code, which is the first word after an optional "-". After
  // kErrorCodesMax distinct codes, new ones count under ERRORSTATS_OVERFLOW.
  void RecordError(std::string_view reply) KIWI_EXCLUDES(errors_mu_);

  static constexpr size_t kErrorCodesMax = 128;

 private:
  friend class Stats;
  using Buckets = std::array<std::atomic<uint64_t>, metrics::FineBuckets::kBuckets>;
  struct Cell {
    std::atomic<uint64_t> calls{0};
    std::atomic<uint64_t> nanoseconds{0};
    std::atomic<uint64_t> rejected{0};
    std::atomic<uint64_t> failed{0};
    // Allocated by the first call, and kept as long as the block.
    std::atomic<Buckets*> buckets{nullptr};
  };

  Buckets* MakeBuckets(Cell& cell);

  alignas(64) std::array<std::atomic<uint64_t>, kCounterCount> counters_{};
  const std::atomic<bool>* const tracking_;
  std::vector<Cell> cells_;  // Indexed by command id.
  std::vector<std::unique_ptr<Buckets>> owned_buckets_;
  mutable Mutex errors_mu_;
  std::map<std::string, uint64_t, std::less<>> errors_ KIWI_GUARDED_BY(errors_mu_);
};

// The class is thread-safe.
class Stats {
 public:
  explicit Stats(int command_count);
  ~Stats();

  StatsBlock& Local() { return blocks_.Local(); }  // Returns the block of the calling thread.
  SlotCounters& slots() { return slots_; }

  // Totals since the last Reset. The SinceStart variants ignore resets, so they never decrease.
  uint64_t Total(Counter counter) const;
  uint64_t SinceStart(Counter counter) const;
  // Returns the commands that were called or rejected, ordered by id.
  std::vector<commands::CommandStats> Commands() const;
  std::vector<commands::CommandStats> CommandsSinceStart() const;
  std::vector<commands::ErrorStats> ErrorsSinceStart() const;
  std::vector<commands::ErrorStats> Errors() const;  // Ordered by error code.
  std::vector<commands::CommandHistogram> Histograms() const;
  // Returns latencies of all commands that were called, at the percentages of
  // SetLatencyPercentiles.
  std::vector<commands::CommandPercentiles> LatencyPercentiles() const;
  void Reset();  // Implements CONFIG RESETSTAT.

  // Setters for the options latency-tracking and latency-tracking-info-percentiles.
  void SetLatencyTracking(bool on);
  void SetLatencyPercentiles(std::vector<double> percents);

  // Updates the rates below, which are means over the last sixteen samples. One thread calls this
  // about ten times a second.
  void Sample(int64_t monotonic_ns);
  int64_t OperationsPerSecond() const { return static_cast<int64_t>(Rate(0)); }
  double InputKibPerSecond() const { return Rate(1) / 1024; }
  double OutputKibPerSecond() const { return Rate(2) / 1024; }

 private:
  struct Sums;
  Sums Sum() const;
  Sums SumSinceReset() const;
  static std::vector<commands::ErrorStats> Told(const Sums& sums);
  static std::vector<commands::CommandStats> CommandTotals(const Sums& sums);
  double Rate(size_t which) const;

  const int command_count_;
  std::atomic<bool> tracking_{true};
  SlotCounters slots_;
  metrics::ThreadBlocks<StatsBlock> blocks_;

  static constexpr size_t kRates = 3;
  static constexpr size_t kSamples = 16;
  mutable Mutex mu_;
  std::vector<double> percents_ KIWI_GUARDED_BY(mu_) = {50, 99, 99.9};
  std::unique_ptr<Sums> baseline_ KIWI_GUARDED_BY(mu_);
  std::array<uint64_t, kRates> sampled_ KIWI_GUARDED_BY(mu_){};
  std::array<std::array<double, kSamples>, kRates> rates_ KIWI_GUARDED_BY(mu_){};
  int64_t sampled_at_ns_ KIWI_GUARDED_BY(mu_) = 0;
  size_t next_sample_ KIWI_GUARDED_BY(mu_) = 0;
};

}  // namespace kiwi::request
