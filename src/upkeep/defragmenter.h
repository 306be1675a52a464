// Implements activedefrag: moves keys and values out of sparsely used slabs, so that the allocator
// can return the slabs to the operating system. This changes no data, so each node defragments
// independently.
#pragma once

#include <atomic>
#include <cstdint>

#include "base/clock.h"
#include "base/metrics/report.h"
#include "base/mutex.h"
#include "base/scheduler/unique_task.h"
#include "config/option.h"
#include "keyspace/defrag_cursor.h"

namespace kiwi::engine {
class Engine;
}

namespace kiwi::upkeep {

// The class is thread-safe. No method blocks.
class Defragmenter {
 public:
  // The active-defrag-* options. The threshold_* fields are percentages of allocated memory, and
  // the cycle_* fields are percentages of one CPU core.
  struct Options {
    bool enabled = false;
    int64_t ignore_bytes = 0;
    int64_t threshold_lower = 0;
    int64_t threshold_upper = 0;
    int64_t cycle_min = 0;
    int64_t cycle_max = 0;
  };

  // The collaborators must outlive every call.
  Defragmenter(engine::Engine* engine, scheduler::PriorityChannel* channel, Clock* clock);

  void SetOptions(const Options& options) KIWI_EXCLUDES(mu_);
  // If enough memory is wasted, lets a worker defragment for part of the next `period_ns`. If
  // `urgent`, it overrides the options, and takes a whole core. Always call it from one thread.
  void Tick(int64_t period_ns, bool urgent) KIWI_EXCLUDES(mu_);

  // The percentage of a core that defragmentation may currently use.
  int64_t percent() const { return percent_; }
  // The number of allocations moved so far.
  uint64_t hits() const { return hits_; }
  void AddStats(metrics::Report& out) const;

 private:
  void Step() KIWI_EXCLUDES(mu_);
  void EndWalk() KIWI_EXCLUDES(mu_);

  engine::Engine& engine_;
  Clock& clock_;
  scheduler::UniqueTask task_;
  Mutex mu_;
  Options options_ KIWI_GUARDED_BY(mu_);
  // Wasted bytes at the start of the current pass over the keyspace, or -1 between passes.
  int64_t walk_wasted_ KIWI_GUARDED_BY(mu_) = -1;
  // Wasted bytes that the last pass over the keyspace could not free, or 0. The next pass starts
  // only when the waste exceeds this by 1/8.
  int64_t unmovable_wasted_ KIWI_GUARDED_BY(mu_) = 0;
  keyspace::DefragCursor cursor_;  // Used only by the defragmentation task.
  std::atomic<int64_t> budget_ns_{0};
  std::atomic<int64_t> percent_{0};
  std::atomic<uint64_t> hits_{0};
};

config::Rows DefragmenterRows(Defragmenter::Options& o);

}  // namespace kiwi::upkeep
