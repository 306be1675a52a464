#include "server/cron/defragmenter.h"

#include <algorithm>

#include "server/stats/allocator.h"

namespace kiwi::server {
namespace {

// Returns 0 if too little is wasted.
int64_t CorePercent(const Defragmenter::Options& options) {
  const AllocatorStats memory = ReadAllocator();
  const auto wasted =
      static_cast<int64_t>(memory.active - std::min(memory.active, memory.allocated));
  const int64_t above =
      wasted * 100 / static_cast<int64_t>(memory.allocated + 1) - options.threshold_lower;
  if (wasted < options.ignore_bytes || above < 0) return 0;
  const int64_t span = std::max<int64_t>(options.threshold_upper - options.threshold_lower, 1);
  return options.cycle_min +
         std::max<int64_t>(options.cycle_max - options.cycle_min, 0) * std::min(above, span) / span;
}

}  // namespace

Defragmenter::Defragmenter(request::Engine* engine, runtime::PriorityChannel* channel, Clock* clock)
    : engine_(*engine),
      clock_(*clock),
      task_(channel, runtime::Priority::kLow, runtime::Affinity::kWorkerOnly,
            [this](UniqueTask& task) {
              Step();
              task.Rearm();
              if (budget_ns_ > 0) task.Schedule();
            }) {}

void Defragmenter::SetOptions(const Options& options) {
  MutexLock lock(mu_);
  options_ = options;
}

void Defragmenter::Tick(int64_t period_ns) {
  {
    MutexLock lock(mu_);
    percent_ = options_.enabled ? CorePercent(options_) : 0;
  }
  budget_ns_ = period_ns * percent_ / 100;
  if (percent_ != 0) task_.Schedule();
}

void Defragmenter::Step() {
  const int64_t begin_ns = clock_.MonotonicNs();
  engine_.node().applier().TryBetweenEntries([this] {
    const bool more = cursor_.Step(engine_.keyspace(), [this](void* block, size_t size) {
      void* const moved = MoveIfSparse(block, size);
      if (moved != block) hits_.fetch_add(1, std::memory_order_relaxed);
      return moved;
    });
    if (!more) budget_ns_ = 0;
  });
  budget_ns_ -= clock_.MonotonicNs() - begin_ns;
}

}  // namespace kiwi::server
