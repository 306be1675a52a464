// Counts requests by command and by hash slot, and times their stages.
//
// A thread records only into its own block (base/metrics/thread_blocks.h), which takes about 2 ns
// per command. Readers sum the blocks. A reset stores the sums and subtracts them from then on, so
// it needs no synchronization with the writers.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <map>
#include <memory>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/hash.h"
#include "base/metrics/histogram.h"
#include "base/metrics/report.h"
#include "base/metrics/thread_blocks.h"
#include "base/mutex.h"
#include "base/scheduler/priority.h"
#include "raft/node/proposal.h"
#include "request/batch/cost_model.h"

namespace kiwi::request {

// --- counters by hash slot, for CLUSTER SLOT-STATS ---

// The CPU time and traffic of the commands that this node has run for its clients on one hash slot.
struct SlotTraffic {
  uint64_t cpu_ns = 0;
  uint64_t bytes_in = 0;
  uint64_t bytes_out = 0;
};

// Thread-safe. Allocates its 384 KB table when first enabled, and keeps its counts while disabled,
// as Valkey does.
class SlotCounters {
 public:
  SlotCounters() = default;
  ~SlotCounters() { delete table_.load(); }
  SlotCounters(const SlotCounters&) = delete;
  SlotCounters& operator=(const SlotCounters&) = delete;

  void SetEnabled(bool on);
  bool enabled() const { return enabled_.load(std::memory_order_relaxed); }

  void Add(uint16_t slot, const SlotTraffic& traffic);
  void Reset(uint16_t slot);
  void ResetAll();
  // Returns an element for each slot, or none while the counters are disabled.
  std::vector<SlotTraffic> Read() const;

 private:
  struct Cell {
    std::atomic<uint64_t> cpu_ns{0};
    std::atomic<uint64_t> bytes_in{0};
    std::atomic<uint64_t> bytes_out{0};
  };
  using Table = std::array<Cell, kSlotCount>;

  std::atomic<bool> enabled_{false};
  std::atomic<Table*> table_{nullptr};  // Owned; set once.
};

// --- counters of the server and of each command ---

struct CommandStats {
  int command_id = 0;
  uint64_t calls = 0;
  uint64_t nanoseconds = 0;
  uint64_t rejected = 0;  // Refused before the call, for example for its arity or by an ACL.
  uint64_t failed = 0;    // Calls that returned an error.
};

struct ErrorStats {
  std::string code;  // For example "ERR" or "WRONGTYPE".
  uint64_t count = 0;
};

struct CommandPercentiles {
  int command_id = 0;
  std::vector<std::pair<double, double>> us;  // Pairs of (percentile, latency in microseconds).
};

// The latency histogram of one command. Buckets are cumulative: each counts all calls that took at
// most `le_us`.
struct CommandHistogram {
  int command_id = 0;
  uint64_t calls = 0;
  struct Bucket {
    uint64_t le_us = 0;
    uint64_t cumulative_calls = 0;
  };
  std::vector<Bucket> buckets;  // In ascending order. Omitted if the count equals the previous one.
};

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
  kFollowerReadsLocal,
  kFollowerReadsFallback,
  // Counts critical-priority requests. The counters for the lower priorities follow in order.
  kRequests,
  // Must stay last, because kCounterCount depends on it.
  kRequestsOfLow = kRequests + static_cast<uint8_t>(scheduler::Priority::kLow),
};
inline constexpr size_t kCounterCount = static_cast<size_t>(Counter::kRequestsOfLow) + 1;
constexpr Counter RequestsOf(scheduler::Priority priority) {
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

  uint64_t calls(int command_id) const {
    return cells_[static_cast<size_t>(command_id)].calls.load(std::memory_order_relaxed);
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
    // Allocated on first use, and freed together with the StatsBlock.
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
  CostModel& costs() { return costs_; }

  // The ...SinceStart methods ignore resets, so their values never decrease. The other getters
  // count from the last Reset.
  uint64_t SinceStart(Counter counter) const;
  // Returns the commands that were called or rejected, ordered by id.
  std::vector<CommandStats> Commands() const;
  std::vector<CommandStats> CommandsSinceStart() const;
  std::vector<ErrorStats> ErrorsSinceStart() const;
  std::vector<ErrorStats> Errors() const;  // Ordered by error code.
  std::vector<CommandHistogram> Histograms() const;
  // Returns the percentiles chosen by SetLatencyPercentiles, for each command that was called.
  std::vector<CommandPercentiles> LatencyPercentiles() const;
  // Resets the statistics of commands, errors, slots and rates, for CONFIG RESETSTAT.
  void Reset();
  void AddStats(uint64_t node_id, metrics::Report& out) const;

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
  static std::vector<ErrorStats> ErrorTotals(const Sums& sums);
  static std::vector<CommandStats> CommandTotals(const Sums& sums);
  double Rate(size_t which) const;

  const int command_count_;
  std::atomic<bool> tracking_{true};
  SlotCounters slots_;
  CostModel costs_;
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

// --- stages ---
//
// Keeps histograms of the time that requests spend in each stage, by priority and by command.
//
//   parse    runs from the first look at the input until the batch is submitted to the channel.
//   queue    ends when a thread runs the batch. It includes waiting for a full channel and for
//            the confirmation of a linearizable read.
//   propose  ends when the log entry is built or, on a follower, sent to the leader.
//   fsync    ends when this node has synced the entry, or when it commits, if that is earlier.
//   commit   ends when the entry is known to be committed.
//   apply    ends when all replies are ready. For a pass without writes, this is its execution.
//   reply    ends when the connection's loop has put the replies into the output buffer.
//
// One batch in sixteen is timed (request/tracing.h). Each of its commands counts once in each
// stage. Passes that only read are also recorded by their ReadKind. The connection's loop records
// the times in its own block.

enum class Stage : uint8_t { kParse, kQueue, kPropose, kFsync, kCommit, kApply, kReply };
inline constexpr size_t kStageCount = 7;
inline constexpr std::array<std::string_view, kStageCount> kStageNames = {
    "parse", "queue", "propose", "fsync", "commit", "apply", "reply"};

// The consistency level of a read. Linearizable reads are split by how they prove freshness: by
// lease or by ReadIndex.
enum class ReadKind : uint8_t { kLease, kReadIndex, kBounded, kAny };
inline constexpr size_t kReadKinds = 4;
inline constexpr std::array<std::string_view, kReadKinds> kReadKindNames = {"lease", "read_index",
                                                                            "bounded", "any"};

// The timestamps of one pass, in Ticks. A timestamp is 0 if the pass skipped that stage.
struct PassTimes {
  bool sampled = false;
  uint64_t begun = 0;  // The start of parsing. Only a batch's first pass sets it.
  uint64_t submitted = 0;
  uint64_t dequeued = 0;
  uint64_t completed = 0;
  raft::LogTimes log;

  void NextPass() { begun = submitted = dequeued = completed = 0, log = {}; }
};

// The duration of each stage, or -1 for a skipped stage. The stages add up to the total.
struct StageDurations {
  std::array<int64_t, kStageCount> ns;
  uint64_t total_ns = 0;
};
StageDurations MeasureStages(const PassTimes& times, uint64_t now);

class StageBlock {
 public:
  explicit StageBlock(int command_count) : commands_(static_cast<size_t>(command_count)) {}

  struct CommandCount {
    int command_id = 0;
    uint32_t count = 0;
  };
  void Record(scheduler::Priority priority, const StageDurations& stages,
              std::span<const CommandCount> commands);
  void RecordReads(ReadKind kind, const StageDurations& stages) {
    reads_[static_cast<size_t>(kind)].Record(stages.total_ns);
  }

 private:
  friend class StageStats;
  using Cell = metrics::HistogramCell<metrics::CoarseBuckets>;
  using Cells = std::array<Cell, kStageCount>;

  std::array<Cells, scheduler::kPriorityCount> batches_;
  std::array<Cell, scheduler::kPriorityCount> totals_;
  std::array<Cell, kReadKinds> reads_;
  // Indexed by command id, and allocated on first use.
  std::vector<std::atomic<Cells*>> commands_;
  std::vector<std::unique_ptr<Cells>> owned_;
};

// The class is thread-safe.
class StageStats {
 public:
  explicit StageStats(int command_count)
      : command_count_(command_count),
        blocks_([command_count] { return std::make_unique<StageBlock>(command_count); }) {}

  StageBlock& Local() { return blocks_.Local(); }  // Returns the block of the calling thread.

  using Sums = std::array<metrics::HistogramSum, kStageCount>;
  struct Totals {
    std::array<Sums, scheduler::kPriorityCount> batches;
    std::array<metrics::HistogramSum, scheduler::kPriorityCount> totals;
    std::vector<Sums> commands;  // Indexed by command id. Unused commands have empty sums.
  };
  Totals Sum() const;
  using Reads = std::array<metrics::HistogramSum, kReadKinds>;
  Reads SumReads() const;
  void AddStats(uint64_t node_id, metrics::Report& out) const;

 private:
  const int command_count_;
  metrics::ThreadBlocks<StageBlock> blocks_;
};

}  // namespace kiwi::request
