// The bounded channel with four priority levels through which all requests pass. Two
// kinds of threads take tasks from it: workers take any task, and net loops take only fast ones at
// the end of their iteration (inline execution).
//
// Tasks are in FIFO order per level and affinity, whichever threads push them. Higher levels come
// first (strict scheduling), or weights decide. Tasks that find their level full wait for room in
// the order of their arrival, and no later task of the level passes them.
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

// Identifies a task that waits for room in its level, for PriorityChannel::Withdraw.
using WaitId = uint64_t;
inline constexpr WaitId kDidNotWait = 0;

enum class Affinity : uint8_t {
  kAny,         // fast: a net loop may run it
  kWorkerOnly,  // may block or be O(N): only workers may run it
};

struct ChannelOptions {
  // Maximum number of tasks per level, for both affinities together. Critical is never refused.
  std::array<size_t, kPriorityCount> capacity = {1 << 20, 1 << 14, 1 << 14, 1 << 14};
  bool weighted = false;                                   // default: strict
  std::array<int, kPriorityCount> weights = {0, 3, 2, 1};  // Critical is always first
};

// Totals since the start.
struct ChannelStats {
  std::array<uint64_t, kPriorityCount> pushed = {};
  std::array<uint64_t, kPriorityCount> popped = {};
  std::array<uint64_t, kPriorityCount> refused = {};  // tasks that had to wait for room
};

// Thread-safe.
class PriorityChannel {
 public:
  explicit PriorityChannel(const ChannelOptions& options);
  ~PriorityChannel();  // drops queued tasks without running them; their owners still own them
  PriorityChannel(const PriorityChannel&) = delete;
  PriorityChannel& operator=(const PriorityChannel&) = delete;

  // Queues the task. If the level is full, the task waits for room, and its WaitId is returned.
  // Producers must limit their waiting tasks: a connection has at most one.
  WaitId Push(Task* task, Priority priority, Affinity affinity);
  // Queues the task like Push, but returns false if it would have to wait.
  bool TryPush(Task* task, Priority priority, Affinity affinity);
  // Queues a kWorkerOnly task that becomes available only after the level's earlier kAny tasks have
  // been popped. Returns false if there are none, or if the level is full. Only a net loop may call
  // this, and it must then call TryPopInline as for a kAny task.
  bool TryPushBehindFast(Task* task, Priority priority);
  // Takes a waiting task back. Returns false if it has entered its level, and so runs or has run.
  bool Withdraw(WaitId wait_id, Priority priority);

  // Both return the next task, or null. TryPopInline is for net loops, and returns only kAny tasks.
  // A task whose push is not finished may be missed. The pushing thread then wakes a worker for it
  // or, if it is a net loop, pops it itself.
  Task* TryPopForWorker();
  Task* TryPopInline();
  // Returns the next task of a priority above `level`, or null, for a worker that interrupts a long
  // task. With weighted scheduling, it returns only Critical tasks.
  Task* TryPopAbove(Priority level);

  // For the reserve worker. Returns only kWorkerOnly tasks of Critical and, with strict scheduling,
  // of High.
  Task* TryPopUrgent();

  // Sets the function that wakes a net loop for a kAny task that has waited for room. Any thread
  // may run it. Call this before the first push.
  void SetLoopWaker(std::function<void()> wake);

  // Blocks a worker until it is woken, but at most timeout_ms. Wake-ups are never lost. Returns at
  // once while kWorkerOnly tasks are queued.
  void WaitForWork(int timeout_ms);
  // Like WaitForWork, for tasks that TryPopUrgent returns. The thread is woken if no other worker
  // sleeps.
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
