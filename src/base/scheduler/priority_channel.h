// The bounded channel with four priority levels through which all requests pass. Two kinds of
// threads take tasks from it: workers take any task, and net loops take only fast ones at the end
// of their iteration (inline execution).
//
// Tasks of one level and affinity run in FIFO order, whichever threads push them. With strict
// scheduling, a higher level is always served first; with weighted scheduling, the levels share the
// threads according to their weights. If a level is full, new tasks wait for space in order of
// arrival, and no later task of that level overtakes them.
#pragma once

#include <array>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>

#include "base/scheduler/priority.h"

namespace kiwi::scheduler {

// A unit of work, such as one connection's batch of requests. It belongs to the thread that pushed
// it; the channel stores only the pointer. Run() is called exactly once per push, on the thread
// that took the task.
class Task {
 public:
  virtual ~Task() = default;
  virtual void Run() = 0;
  // The channel calls these when the task finds its level full, and when it enters the level or is
  // withdrawn. They run on any thread under the level's lock, and must not call the channel.
  virtual void OnWaitBegins() {}
  virtual void OnWaitEnds() {}
};

// Identifies a task that is waiting for space in its level, for PriorityChannel::Withdraw.
using WaitId = uint64_t;
inline constexpr WaitId kDidNotWait = 0;

enum class Affinity : uint8_t {
  kAny,         // fast: a net loop may run it
  kWorkerOnly,  // may block or be O(N): only workers may run it
};

struct ChannelOptions {
  // Maximum number of tasks per level, for both affinities together. Critical is never refused.
  std::array<size_t, kPriorityCount> capacity = {1 << 20, 1 << 14, 1 << 14, 1 << 14};
  bool weighted = false;                                   // If false, scheduling is strict.
  std::array<int, kPriorityCount> weights = {0, 3, 2, 1};  // Critical always runs first.
};

// Totals since the start.
struct ChannelStats {
  std::array<uint64_t, kPriorityCount> pushed = {};
  std::array<uint64_t, kPriorityCount> popped = {};
  std::array<uint64_t, kPriorityCount> refused = {};  // Tasks that had to wait for space.
};

// Thread-safe.
class PriorityChannel {
 public:
  explicit PriorityChannel(const ChannelOptions& options);
  ~PriorityChannel();  // Drops queued tasks without running or deleting them.
  PriorityChannel(const PriorityChannel&) = delete;
  PriorityChannel& operator=(const PriorityChannel&) = delete;

  // Queues the task and returns kDidNotWait. If the level is full, puts the task on a waiting list
  // and returns its WaitId. That list is unbounded, so producers must limit their waiting tasks; a
  // connection has at most one.
  WaitId Push(Task* task, Priority priority, Affinity affinity);
  // Queues the task like Push, but returns false if it would have to wait.
  bool TryPush(Task* task, Priority priority, Affinity affinity);
  // Queues a kWorkerOnly task that becomes available only after the level's earlier kAny tasks have
  // been popped. Returns false if there are none, or if the level is full. Only a net loop may call
  // this, and it must then call TryPopInline as for a kAny task.
  bool TryPushBehindFast(Task* task, Priority priority);
  // Removes a task from the waiting list. Returns false if it has already entered its level, in
  // which case it will run or has run.
  bool Withdraw(WaitId wait_id, Priority priority);

  // Both return the next task, or null. TryPopInline is for net loops, and returns only kAny tasks.
  // They may miss a task that is being pushed concurrently. In that case the pushing thread wakes a
  // worker for it or, if it is a net loop, pops the task itself.
  Task* TryPopForWorker();
  Task* TryPopInline();
  // Returns the next task of a priority above `level`, or null, for a worker that interrupts a long
  // task. With weighted scheduling, it returns only Critical tasks.
  Task* TryPopAbove(Priority level);

  // Returns the next task for the reserve worker, or null. Considers only kWorkerOnly tasks of
  // Critical priority and, with strict scheduling, of High priority.
  Task* TryPopUrgent();

  // Sets the function that wakes a net loop when a kAny task leaves the waiting list. It may run on
  // any thread. Call this before the first push.
  void SetLoopWaker(std::function<void()> wake);

  // Blocks a worker until it is woken, for at most timeout_ms. Wake-ups are never lost. Returns
  // immediately if kWorkerOnly tasks are queued.
  void WaitForWork(int timeout_ms);
  // Like WaitForWork, but for the reserve worker. It is woken when an urgent task arrives and no
  // regular worker is idle.
  void WaitForUrgentWork(int timeout_ms);
  // Wakes up to n waiting workers. A push calls it for kWorkerOnly tasks. Producers call it for
  // kAny tasks if inline execution is off or too slow. Costs one atomic load if nobody waits.
  void WakeWorkers(int n);
  void WakeReserve();

  // The next push or pop uses the new values.
  void SetScheduling(bool weighted, const std::array<int, kPriorityCount>& weights);
  void SetCapacity(Priority priority, size_t tasks);  // ignored for Critical

  size_t depth(Priority priority) const;  // queued now
  size_t worker_only_depth() const;
  size_t total_depth() const;
  ChannelStats stats() const;

 private:
  struct Impl;
  std::unique_ptr<Impl> impl_;
};

}  // namespace kiwi::scheduler
