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
#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <memory>
#include <span>
#include <string_view>
#include <vector>

#include "metrics/histogram.h"
#include "metrics/thread_blocks.h"
#include "raft/node/proposal.h"
#include "runtime/priority.h"

namespace kiwi::request {

enum class Stage : uint8_t { kParse, kQueue, kPropose, kFsync, kCommit, kApply, kReply };
inline constexpr size_t kStageCount = 7;
inline constexpr std::array<std::string_view, kStageCount> kStageNames = {
    "parse", "queue", "propose", "fsync", "commit", "apply", "reply"};

// The consistency of a read. Linearizable reads are split by their proof of freshness.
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
  void Record(runtime::Priority priority, const StageDurations& stages,
              std::span<const CommandCount> commands);
  void RecordReads(ReadKind kind, const StageDurations& stages) {
    reads_[static_cast<size_t>(kind)].Record(stages.total_ns);
  }

 private:
  friend class StageStats;
  using Cell = metrics::HistogramCell<metrics::CoarseBuckets>;
  using Cells = std::array<Cell, kStageCount>;

  std::array<Cells, runtime::kPriorityCount> batches_;
  std::array<Cell, runtime::kPriorityCount> totals_;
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

  // Applies the option metrics.stages. While it is off, no batch is sampled.
  void SetEnabled(bool on) { enabled_.store(on, std::memory_order_relaxed); }
  bool enabled() const { return enabled_.load(std::memory_order_relaxed); }
  StageBlock& Local() { return blocks_.Local(); }  // Returns the block of the calling thread.

  using Sums = std::array<metrics::HistogramSum, kStageCount>;
  struct Totals {
    std::array<Sums, runtime::kPriorityCount> batches;
    std::array<metrics::HistogramSum, runtime::kPriorityCount> totals;
    std::vector<Sums> commands;  // Indexed by command id. Unused commands have empty sums.
  };
  Totals Sum() const;
  using Reads = std::array<metrics::HistogramSum, kReadKinds>;
  Reads SumReads() const;

 private:
  const int command_count_;
  std::atomic<bool> enabled_{true};
  metrics::ThreadBlocks<StageBlock> blocks_;
};

}  // namespace kiwi::request
