#include "base/scheduler/priority_channel.h"

#include <concurrentqueue.h>

#include <algorithm>
#include <atomic>
#include <iterator>
#include <utility>
#include <vector>

#include "base/check.h"
#include "base/clock.h"
#include "base/mutex.h"
#include "base/scheduler/sleep_gate.h"
#include "base/thread.h"

namespace kiwi::scheduler {
namespace {

// The thread's tasks that count toward ChannelOptions::low_running_max. A Low task may yield to a
// Heavy one.
thread_local int t_runs_low = 0;

bool IsBelowNormal(Priority priority) { return (SetOf(priority) & kBelowNormal) != 0; }

// The turn of the innermost task that a thread runs. Yield ends it, and begins another.
struct RunningTurn {
  Picker::Turn turn;
  uint64_t since_ticks = Ticks::Now();
};
thread_local RunningTurn* t_running = nullptr;

// The tasks of one priority. concurrentqueue gives each producing thread its own sub-queue, and
// keeps only the order within those. So a task takes a ticket, and consumers sort by that.
class TaskQueue {
 public:
  void Push(Task* task) {
    const uint64_t ticket = tickets_.fetch_add(1, std::memory_order_seq_cst);
    KIWI_CHECK(queue_.enqueue({ticket, task}), "out of memory");
  }

  // Calls must not overlap. A ticket below the reading of the counter is safe to take: any push
  // that had ended before it was issued is in sorted_, which was filled after the reading.
  Task* TryPop() {
    while (next_ == sorted_.size() || sorted_[next_].first >= reading_) {
      Refill();
      if (sorted_.empty()) return nullptr;
    }
    Task* const task = sorted_[next_++].second;
    taken_.store(taken_.load(std::memory_order_relaxed) + 1, std::memory_order_release);
    return task;
  }

  uint64_t taken() const { return taken_.load(std::memory_order_acquire); }
  size_t depth() const {
    const uint64_t out = taken();
    return tickets_.load(std::memory_order_seq_cst) - out;
  }

 private:
  using Entry = std::pair<uint64_t, Task*>;

  void Refill() {
    constexpr size_t kAtOnce = 64;
    sorted_.erase(sorted_.begin(), sorted_.begin() + static_cast<ptrdiff_t>(next_));
    next_ = 0;
    reading_ = tickets_.load(std::memory_order_seq_cst);
    while (queue_.try_dequeue_bulk(std::back_inserter(sorted_), kAtOnce) == kAtOnce) {
    }
    if (!std::ranges::is_sorted(sorted_)) std::ranges::sort(sorted_);
  }

  moodycamel::ConcurrentQueue<Entry> queue_;
  alignas(64) std::atomic<uint64_t> tickets_{0};
  alignas(64) std::atomic<uint64_t> taken_{0};
  uint64_t reading_ = 0;
  std::vector<Entry> sorted_;
  size_t next_ = 0;  // The entries of sorted_ before this one have been taken.
};

}  // namespace

struct PriorityChannel::Impl {
  TaskQueue& of(Priority priority) { return levels[static_cast<size_t>(priority)]; }

  std::array<TaskQueue, kPriorityCount> levels;
  std::array<std::atomic<size_t>, kPriorityCount> capacity{};
  std::atomic<int> low_running{0};
  std::atomic<int> low_running_max{1};
  std::atomic<bool> has_workers{false};  // Spares a net loop's channel the wake-ups.
  SleepGate gate;
  SleepGate reserve_gate;
  Mutex mu;  // Only consumers take it.
  Picker picker KIWI_GUARDED_BY(mu);
  std::array<int, kPriorityCount> yielding KIWI_GUARDED_BY(mu) = {};  // The tasks inside Yield.

  PrioritySet Claimable(PrioritySet waiting) const {
    return low_running < low_running_max ? waiting : waiting & ~kBelowNormal;
  }

  // Returns the task for a turn that was just picked, unless its push has not ended yet.
  Claimed Take(Picker::Turn turn, PrioritySet waiting) KIWI_REQUIRES(mu) {
    Task* const task = of(turn.priority).TryPop();
    if (task == nullptr) {
      Charge(turn, 0, waiting);
      return {};
    }
    if (IsBelowNormal(turn.priority)) ++low_running;
    return {.task = task, .turn = turn};
  }

  // An interrupted task waits too, and so earns its floor.
  void Charge(Picker::Turn turn, uint64_t ns, PrioritySet waiting) KIWI_REQUIRES(mu) {
    for (size_t level = 0; level < kPriorityCount; ++level)
      waiting |= yielding[level] != 0 ? 1U << level : 0;
    picker.Charge(turn, static_cast<int64_t>(ns), waiting);
  }
};

PriorityChannel::PriorityChannel(const ChannelOptions& options) : impl_(std::make_unique<Impl>()) {
  SetOptions(options);
}

PriorityChannel::~PriorityChannel() = default;

void PriorityChannel::Push(Task* task, Priority priority) {
  impl_->of(priority).Push(task);
  if (!impl_->has_workers.load(std::memory_order_seq_cst)) return;
  // If no worker is asleep, all may stay busy for a long time. Otherwise the one that wakes up
  // either takes this task or wakes the reserve worker itself.
  if (priority <= kUrgent && impl_->gate.waiting() == 0) WakeReserve();
  if (impl_->Claimable(SetOf(priority)) != 0) WakeWorkers(1);
}

bool PriorityChannel::full(Priority priority) const {
  return depth(priority) >=
         impl_->capacity[static_cast<size_t>(priority)].load(std::memory_order_relaxed);
}

PrioritySet PriorityChannel::waiting() const {
  PrioritySet set = 0;
  for (size_t level = 0; level < kPriorityCount; ++level)
    set |= impl_->levels[level].depth() != 0 ? 1U << level : 0;
  return set;
}

Task* PriorityChannel::TryPop(Priority priority) {
  return depth(priority) == 0 ? nullptr : impl_->of(priority).TryPop();
}

PriorityChannel::Claimed PriorityChannel::Claim(Priority lowest) {
  if ((waiting() & DownTo(lowest)) == 0) return {};
  MutexLock lock(impl_->mu);
  const PrioritySet claimable = impl_->Claimable(waiting() & DownTo(lowest));
  if (claimable == 0) return {};
  return impl_->Take(impl_->picker.Pick(claimable), claimable);
}

void PriorityChannel::Run(const Claimed& claimed) {
  // This thread may have consumed the wake-up for an urgent task, and may now run for a long time.
  if ((waiting() & DownTo(kUrgent)) != 0) WakeReserve();
  const bool low = IsBelowNormal(claimed.turn.priority);
  RunningTurn running{claimed.turn};
  RunningTurn* const outer = std::exchange(t_running, &running);
  t_runs_low += low;
  claimed.task->Run();
  t_running = outer;
  if (low) {
    --t_runs_low;
    --impl_->low_running;
    // This thread may be given another priority next.
    if ((waiting() & kBelowNormal) != 0 && (waiting() & ~kBelowNormal) != 0) WakeWorkers(1);
  }
  const uint64_t ns = Ticks::ToNs(running.since_ticks, Ticks::Now());
  MutexLock lock(impl_->mu);
  impl_->Charge(running.turn, ns, waiting());
}

void PriorityChannel::Yield(Priority lowest) {
  // The interrupted task holds memory and a worker, so it goes on even without credit.
  constexpr int kTasksMax = 4;
  if (t_running == nullptr) return;
  RunningTurn& running = *t_running;
  // A promoted turn must end, or its priority would also pay for the time in which nobody waits.
  if ((waiting() & DownTo(lowest)) == 0 && !running.turn.promoted) return;
  const Priority own = running.turn.priority;
  for (int tasks = 0;; ++tasks) {
    Claimed claimed;
    {
      MutexLock lock(impl_->mu);
      if (tasks == 0) {
        ++impl_->yielding[static_cast<size_t>(own)];
        impl_->Charge(running.turn, Ticks::ToNs(running.since_ticks, Ticks::Now()), waiting());
      }
      const PrioritySet others = waiting() & DownTo(lowest);
      const Picker::Turn turn = tasks == kTasksMax && others != 0
                                    ? impl_->picker.Promote(own)
                                    : impl_->picker.Pick(others | SetOf(own));
      if (turn.priority == own) {
        --impl_->yielding[static_cast<size_t>(own)];
        running = {turn};
        return;
      }
      claimed = impl_->Take(turn, others);
    }
    if (claimed.task != nullptr) Run(claimed);
  }
}

void PriorityChannel::BeginLongWait() {
  if (t_runs_low == 0) return;
  impl_->low_running -= t_runs_low;
  WakeWorkers(1);
}

void PriorityChannel::EndLongWait() {
  if (t_runs_low != 0) impl_->low_running += t_runs_low;
}

void PriorityChannel::WaitForWork(int timeout_ms) {
  impl_->has_workers = true;
  impl_->gate.Sleep(timeout_ms, [this] { return impl_->Claimable(waiting()) != 0; });
}

void PriorityChannel::WaitForUrgentWork(int timeout_ms) {
  impl_->has_workers = true;
  impl_->reserve_gate.Sleep(timeout_ms, [this] { return (waiting() & DownTo(kUrgent)) != 0; });
}

void PriorityChannel::WakeWorkers(int n) { impl_->gate.Wake(n); }
void PriorityChannel::WakeReserve() { impl_->reserve_gate.Wake(1); }

void PriorityChannel::SetOptions(const ChannelOptions& options) {
  static const auto cores = static_cast<int>(CoreCount());
  for (size_t level = 0; level < kPriorityCount; ++level)
    impl_->capacity[level] = options.capacity[level];
  impl_->capacity[static_cast<size_t>(Priority::kHeavy)] =
      options.capacity[static_cast<size_t>(Priority::kNormal)];
  impl_->low_running_max =
      options.low_running_max != 0 ? options.low_running_max : std::max(1, cores - 1);
  MutexLock lock(impl_->mu);
  impl_->picker.SetPolicy(options.scheduling);
}

size_t PriorityChannel::depth(Priority priority) const { return impl_->of(priority).depth(); }

size_t PriorityChannel::total_depth() const {
  size_t n = 0;
  for (const TaskQueue& level : impl_->levels) n += level.depth();
  return n;
}

uint64_t PriorityChannel::taken(Priority priority) const { return impl_->of(priority).taken(); }

}  // namespace kiwi::scheduler
