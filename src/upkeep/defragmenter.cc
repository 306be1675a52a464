#include "upkeep/defragmenter.h"

#include <algorithm>
#include <utility>

#include "base/memory_usage.h"
#include "engine/engine.h"

namespace kiwi::upkeep {
namespace {

constexpr double kSparseSlabShare = 0.25;
constexpr Defragmenter::Options kUrgentDefrag = {
    .enabled = true, .threshold_lower = 4, .cycle_min = 100, .cycle_max = 100};

int64_t WastedBytes(const memory::AllocatorStats& memory) {
  return static_cast<int64_t>(memory.wasted());
}

// Returns the share of a core to spend, in percent, or 0 if too little is wasted.
int64_t CorePercent(const Defragmenter::Options& options, const memory::AllocatorStats& memory) {
  const int64_t wasted = WastedBytes(memory);
  const int64_t above =
      wasted * 100 / static_cast<int64_t>(memory.allocated + 1) - options.threshold_lower;
  if (wasted < options.ignore_bytes || above < 0) return 0;
  const int64_t span = std::max<int64_t>(options.threshold_upper - options.threshold_lower, 1);
  return options.cycle_min +
         std::max<int64_t>(options.cycle_max - options.cycle_min, 0) * std::min(above, span) / span;
}

}  // namespace

Defragmenter::Defragmenter(engine::Engine* engine, scheduler::PriorityChannel* channel,
                           Clock* clock)
    : engine_(*engine),
      clock_(*clock),
      task_(channel, scheduler::Priority::kLow, [this](scheduler::UniqueTask& task) {
        Step();
        task.Rearm();
        if (budget_ns_ > 0) task.Schedule();
      }) {}

void Defragmenter::SetOptions(const Options& options) {
  MutexLock lock(mu_);
  options_ = options;
}

void Defragmenter::Tick(int64_t period_ns, bool urgent) {
  {
    MutexLock lock(mu_);
    const Options& options = urgent ? kUrgentDefrag : options_;
    const memory::AllocatorStats memory =
        options.enabled ? memory::ReadAllocator() : memory::AllocatorStats();
    const int64_t wasted = WastedBytes(memory);
    unmovable_wasted_ = std::min(unmovable_wasted_, wasted);
    percent_ =
        wasted > unmovable_wasted_ + unmovable_wasted_ / 8 ? CorePercent(options, memory) : 0;
    if (percent_ != 0 && walk_wasted_ < 0) walk_wasted_ = wasted;
  }
  budget_ns_ = period_ns * percent_ / 100;
  if (percent_ != 0) task_.Schedule();
}

// Ends a pass over the keyspace, and records how much waste remains because some allocations cannot
// be moved.
void Defragmenter::EndWalk() {
  const int64_t wasted = WastedBytes(memory::ReadAllocator());
  MutexLock lock(mu_);
  const int64_t before = std::exchange(walk_wasted_, -1);
  // If the pass freed less than 1/32 of the waste, treat the rest as unmovable, to avoid further
  // passes that would free nothing.
  unmovable_wasted_ =
      wasted > before - before / 32 ? std::max<int64_t>(std::min(before, wasted), 0) : 0;
  budget_ns_ = 0;
}

void Defragmenter::Step() {
  const int64_t begin_ns = clock_.MonotonicNs();
  bool more = true;
  engine_.node().applier().TryBetweenEntries([&] {
    // The thread's cache would hand out the freed blocks of the sparse slabs again.
    memory::UseThreadCache(false);
    more = cursor_.Step(engine_.keyspace(), [this](const void* block) {
      const bool sparse = memory::FreeShareOfSlab(block) > kSparseSlabShare;
      if (sparse) hits_.fetch_add(1, std::memory_order_relaxed);
      return sparse;
    });
    memory::UseThreadCache(true);
  });
  if (!more) EndWalk();
  budget_ns_ -= clock_.MonotonicNs() - begin_ns;
}

config::Rows DefragmenterRows(Defragmenter::Options& o) {
  using namespace config;  // NOLINT(google-build-using-namespace)
  return {
      Bool("storage.activedefrag", &o.enabled, "no", kRedis | kMutable,
           "Moves keys and values out of sparse pages, so that memory goes back to the system "
           "after deletions."),
      Bytes("storage.active-defrag-ignore-bytes", &o.ignore_bytes, "100mb", 1, kUnbounded,
            kRedis | kMutable, "Minimum amount of fragmented memory at which activedefrag starts."),
      Int("storage.active-defrag-threshold-lower", &o.threshold_lower, "10", 0, 1000,
          kRedis | kMutable,
          "Fragmentation, as a percentage of used memory, at which activedefrag starts."),
      Int("storage.active-defrag-threshold-upper", &o.threshold_upper, "100", 0, 1000,
          kRedis | kMutable,
          "Fragmentation, as a percentage of used memory, at which activedefrag uses maximum "
          "effort."),
      Int("storage.active-defrag-cycle-min", &o.cycle_min, "1", 1, 99, kRedis | kMutable,
          "Percentage of a core that activedefrag uses at the lower threshold."),
      Int("storage.active-defrag-cycle-max", &o.cycle_max, "25", 1, 99, kRedis | kMutable,
          "Percentage of a core that activedefrag uses at the upper threshold."),
  };
}

void Defragmenter::AddStats(metrics::Report& out) const {
  metrics::Rows(out, metrics::kInfoMemory).Field("active_defrag_running", percent());
  const metrics::Rows rows(out, metrics::kInfoStats | metrics::kPageRuntime);
  rows.Resettable("active_defrag_hits", hits());
  rows.Zeros({"active_defrag_misses", "active_defrag_key_hits", "active_defrag_key_misses",
              "total_active_defrag_time", "current_active_defrag_time"});
}

}  // namespace kiwi::upkeep
