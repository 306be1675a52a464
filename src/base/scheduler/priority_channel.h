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

// A unit of work, such as one connection's batch of requests. The thread that pushes a task keeps
// ownership of it; the channel stores only the pointer. Run() is called exactly once per push, on
// the thread that pops the task.
class Task {
 public:
  virtual ~Task() = default;
  virtual void Run() = 0;
  // The channel calls OnWaitBegins when the task has to wait because its level is full, and
  // OnWaitEnds when the task enters the level or is withdrawn. Both may run on any thread, under
  // the level's lock, and must not call the channel.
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
  // The maximum number of queued tasks per level, counting both affinities. Critical tasks are
  // never refused.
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
  // been popped. Returns false if no kAny task is queued, or if the level is full. Only a net loop
  // may call this, and the loop must then call TryPopInline, as it would after pushing a kAny task.
  bool TryPushBehindFast(Task* task, Priority priority);
  // Removes a task from the waiting list. Returns false if it has already entered its level, in
  // which case it will run or has run.
  bool Withdraw(WaitId wait_id, Priority priority);

  // Both return the next task, or null. TryPopInline is for net loops, and returns only kAny tasks.
  // Either may miss a task that is being pushed concurrently. That is harmless: the pushing thread
  // then wakes a worker, or pops the task itself if the thread is a net loop.
  Task* TryPopForWorker();
  Task* TryPopInline();
  // Returns the next task with a priority above `level`, or null. A worker calls this to let more
  // urgent work interrupt a long task. With weighted scheduling, only Critical tasks are returned.
  Task* TryPopAbove(Priority level);

  // Returns the next task for the reserve worker, or null. Only kWorkerOnly tasks qualify. They
  // must have Critical priority or, with strict scheduling, Critical or High priority.
  Task* TryPopUrgent();

  // Sets the function that wakes a net loop when a kAny task leaves the waiting list. It may run on
  // any thread. Call this before the first push.
  void SetLoopWaker(std::function<void()> wake);

  // Blocks a worker until it is woken, for at most timeout_ms. Wake-ups are never lost. Returns
  // immediately if kWorkerOnly tasks are queued.
  void WaitForWork(int timeout_ms);
  // Like WaitForWork, but for the reserve worker, which is woken when an urgent task arrives and no
  // regular worker is idle.
  void WaitForUrgentWork(int timeout_ms);
  // Wakes up to n sleeping workers. Pushing a kWorkerOnly task does this automatically. For kAny
  // tasks, producers must call it if inline execution is too slow. Costs one atomic load if
  // no worker is asleep.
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
