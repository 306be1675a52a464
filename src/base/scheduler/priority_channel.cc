#include "base/scheduler/priority_channel.h"

#include <algorithm>
#include <utility>

#include "base/scheduler/channel_impl.h"
#include "base/scheduler/smooth_weights.h"

namespace kiwi::scheduler {
namespace {

constexpr auto kCriticalLevel = static_cast<size_t>(Priority::kCritical);

// Per-thread scheduling state: which level, and which Affinity within a level, the thread serves
// next.
struct Turns {
  SmoothWeights<kPriorityCount> levels;
  std::array<bool, kPriorityCount> worker_lane_first = {};
};

thread_local Turns turns;

}  // namespace

struct PriorityChannel::Impl {
  std::array<TaskQueue, kPriorityCount> levels;
  std::array<std::atomic<int>, kPriorityCount> level_weights{};
  std::atomic<bool> weighted{false};
  std::function<void()> wake_loop;
  SleepGate gate;
  SleepGate reserve_gate;

  void WakeForLevel(size_t level, int workers) {
    // If no worker is asleep, all workers may stay busy for a long time, so wake the reserve worker
    // for an urgent task. Otherwise, the worker that wakes up either takes this task or wakes the
    // reserve worker itself (see TryPopForWorker).
    if (IsUrgent(level) && gate.waiting() == 0) reserve_gate.Wake(1);
    gate.Wake(workers);
  }

  // Moves waiting tasks into the level, and wakes threads to run them. If the caller is a net loop,
  // no loop is woken, because the caller will pop the fast tasks itself.
  void Admit(size_t level, bool on_loop) {
    const TaskQueue::Admitted admitted = levels[level].Admit();
    if (admitted.worker_only > 0) WakeForLevel(level, admitted.worker_only);
    if (admitted.fast > 0 && !on_loop && wake_loop) wake_loop();
  }

  Task* PopLane(size_t level, Affinity affinity, bool on_loop = false) {
    const TaskQueue::Popped popped = levels[level].TryPop(affinity);
    if (popped.moved > 0) WakeForLevel(level, popped.moved);
    if (popped.task != nullptr) Admit(level, on_loop);
    return popped.task;
  }

  // Pops a task of the level. Workers alternate between fast and worker-only tasks, so that neither
  // kind starves.
  Task* PopLevel(size_t level, bool on_loop) {
    if (on_loop) return PopLane(level, Affinity::kAny, on_loop);
    bool& worker_lane_first = turns.worker_lane_first[level];
    Task* task = PopLane(level, worker_lane_first ? Affinity::kWorkerOnly : Affinity::kAny);
    if (task == nullptr) {
      task = PopLane(level, worker_lane_first ? Affinity::kAny : Affinity::kWorkerOnly);
    }
    if (task != nullptr) worker_lane_first = !worker_lane_first;
    return task;
  }

  // Returns true if the reserve worker serves the level. With weighted scheduling it serves only
  // Critical, because High would otherwise get more than its share.
  bool IsUrgent(size_t level) const {
    const Priority least =
        weighted.load(std::memory_order_relaxed) ? Priority::kCritical : Priority::kHigh;
    return level <= static_cast<size_t>(least);
  }

  Task* PopUrgent() {
    for (size_t l = 0; IsUrgent(l); ++l) {
      if (Task* task = PopLane(l, Affinity::kWorkerOnly)) return task;
    }
    return nullptr;
  }

  bool UrgentWaits() const {
    for (size_t l = 0; IsUrgent(l); ++l) {
      if (levels[l].depth(Affinity::kWorkerOnly) > 0) return true;
    }
    return false;
  }

  Task* Pop(bool on_loop) {
    if (Task* task = PopLevel(kCriticalLevel, on_loop)) return task;
    if (weighted.load(std::memory_order_relaxed)) {
      std::array<int, kPriorityCount> weights{};
      for (size_t l = 1; l < kPriorityCount; ++l) {
        weights[l] = level_weights[l].load(std::memory_order_relaxed);
      }
      const size_t level = turns.levels.Pick(weights, [&](size_t l) {
        return (on_loop ? levels[l].depth(Affinity::kAny) : levels[l].depth()) > 0;
      });
      if (level != kPriorityCount) {
        if (Task* task = PopLevel(level, on_loop)) return task;
      }
    }
    for (size_t l = 1; l < kPriorityCount; ++l) {
      if (Task* task = PopLevel(l, on_loop)) return task;
    }
    return nullptr;
  }

  size_t WorkerOnlyDepth() const {
    size_t n = 0;
    for (const TaskQueue& level : levels) n += level.depth(Affinity::kWorkerOnly);
    return n;
  }
};

PriorityChannel::PriorityChannel(const ChannelOptions& options) : impl_(std::make_unique<Impl>()) {
  for (size_t l = 0; l < kPriorityCount; ++l) {
    SetCapacity(static_cast<Priority>(l), options.capacity[l]);
  }
  SetScheduling(options.weighted, options.weights);
}

PriorityChannel::~PriorityChannel() = default;

bool PriorityChannel::TryPush(Task* task, Priority priority, Affinity affinity) {
  const auto l = static_cast<size_t>(priority);
  if (!impl_->levels[l].TryPush(task, affinity)) return false;
  if (affinity == Affinity::kWorkerOnly) impl_->WakeForLevel(l, 1);
  return true;
}

bool PriorityChannel::TryPushBehindFast(Task* task, Priority priority) {
  return impl_->levels[static_cast<size_t>(priority)].TryPushBehindFast(task);
}

WaitId PriorityChannel::Push(Task* task, Priority priority, Affinity affinity) {
  if (TryPush(task, priority, affinity)) [[likely]]
    return kDidNotWait;
  const auto l = static_cast<size_t>(priority);
  const WaitId wait_id = impl_->levels[l].Wait(task, affinity);
  impl_->Admit(l, /*on_loop=*/false);
  return wait_id;
}

bool PriorityChannel::Withdraw(WaitId wait_id, Priority priority) {
  return impl_->levels[static_cast<size_t>(priority)].Withdraw(wait_id);
}

Task* PriorityChannel::TryPopForWorker() {
  Task* const task = impl_->Pop(/*on_loop=*/false);
  // Wake the reserve worker if an urgent task is still queued. This thread may have consumed the
  // wake-up that was meant for that task, and `task` may run for a long time.
  if (task != nullptr && impl_->UrgentWaits()) impl_->reserve_gate.Wake(1);
  return task;
}

Task* PriorityChannel::TryPopUrgent() { return impl_->PopUrgent(); }
Task* PriorityChannel::TryPopInline() { return impl_->Pop(/*on_loop=*/true); }

Task* PriorityChannel::TryPopAbove(Priority level) {
  // With weighted scheduling, only Critical preempts: the other levels already get their shares.
  const size_t end = impl_->weighted.load(std::memory_order_relaxed)
                         ? std::min<size_t>(static_cast<size_t>(level), 1)
                         : static_cast<size_t>(level);
  for (size_t l = 0; l < end; ++l) {
    if (Task* task = impl_->PopLevel(l, /*on_loop=*/false)) return task;
  }
  return nullptr;
}

void PriorityChannel::SetLoopWaker(std::function<void()> wake) {
  impl_->wake_loop = std::move(wake);
}

void PriorityChannel::WaitForWork(int timeout_ms) {
  impl_->gate.Sleep(timeout_ms, [this] { return impl_->WorkerOnlyDepth() > 0; });
}

void PriorityChannel::WaitForUrgentWork(int timeout_ms) {
  impl_->reserve_gate.Sleep(timeout_ms, [this] { return impl_->UrgentWaits(); });
}

void PriorityChannel::WakeWorkers(int n) { impl_->gate.Wake(n); }
void PriorityChannel::WakeReserve() { impl_->reserve_gate.Wake(1); }

void PriorityChannel::SetScheduling(bool weighted, const std::array<int, kPriorityCount>& weights) {
  for (size_t l = 0; l < kPriorityCount; ++l) impl_->level_weights[l] = weights[l];
  impl_->weighted = weighted;
}

void PriorityChannel::SetCapacity(Priority priority, size_t tasks) {
  const auto l = static_cast<size_t>(priority);
  if (l == kCriticalLevel) return;
  impl_->levels[l].SetCapacity(tasks);
  impl_->Admit(l, /*on_loop=*/false);
}

size_t PriorityChannel::depth(Priority priority) const {
  return impl_->levels[static_cast<size_t>(priority)].depth();
}

size_t PriorityChannel::worker_only_depth() const { return impl_->WorkerOnlyDepth(); }

size_t PriorityChannel::total_depth() const {
  size_t n = 0;
  for (const TaskQueue& level : impl_->levels) n += level.depth();
  return n;
}

ChannelStats PriorityChannel::stats() const {
  ChannelStats s;
  for (size_t l = 0; l < kPriorityCount; ++l) {
    s.popped[l] = impl_->levels[l].popped();
    s.pushed[l] = impl_->levels[l].pushed();
    s.refused[l] = impl_->levels[l].refused();
  }
  return s;
}

}  // namespace kiwi::scheduler
