// The bounded, lock-free channel with four priority levels through which all requests pass. Two
// kinds of threads take tasks from it: workers take any task, and net loops take only fast ones at
// the end of their iteration (inline execution).
//
// Tasks are in FIFO order per level, affinity and producer thread. Higher levels come first (strict
// scheduling), or weights decide. Producers of one level take turns after a few tasks each, so that
// none starves the others.
#pragma once

#include <array>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>

#include "runtime/priority.h"

namespace kiwi::runtime {

// A unit of work, such as one connection's batch of requests. It belongs to the thread that pushed
// it; the channel stores only the pointer. Run() is called exactly once per push, on the thread
// that took the task.
class Task {
 public:
  virtual ~Task() = default;
  virtual void Run() = 0;
};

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
  std::array<uint64_t, kPriorityCount> refused = {};
  uint64_t space_events = 0;  // how often a level that had refused tasks had room again
};

// Thread-safe.
class PriorityChannel {
 public:
  explicit PriorityChannel(const ChannelOptions& options);
  ~PriorityChannel();  // drops queued tasks without running them; their owners still own them
  PriorityChannel(const PriorityChannel&) = delete;
  PriorityChannel& operator=(const PriorityChannel&) = delete;

  // Returns false if the level is full; the task was not taken then. The producer stops reading
  // from its sockets until the space listener is called.
  bool TryPush(Task* task, Priority priority, Affinity affinity);

  // Returns the next task, or null. Net loops get only kAny tasks. Null may also mean
  // that a push is not finished yet: afterwards, the pushing thread wakes a worker (kWorkerOnly) or
  // takes the task itself (a net loop).
  Task* TryPopForWorker();
  Task* TryPopInline();
  // For a worker that is running a task of this level: returns the next task of a higher level
  // (with weights: only of Critical), or null.
  Task* TryPopAbove(Priority level);

  // For the reserve worker: returns only critical tasks and (with strict scheduling) high-priority
  // ones, and of these only tasks that net loops may not run.
  Task* TryPopUrgent();

  // Called on the thread that takes tasks, when a level that had refused a push is half empty
  // again.
  void SetSpaceListener(std::function<void(Priority)> listener);  // before the first push

  // Blocks a worker until it is woken, but at most timeout_ms. Wake-ups are never lost. Returns at
  // once while kWorkerOnly tasks are queued.
  void WaitForWork(int timeout_ms);
  // Like WaitForWork, for tasks that TryPopUrgent returns. The thread is woken if no other worker
  // sleeps.
  void WaitForUrgentWork(int timeout_ms);
  // Wakes up to n waiting workers. TryPush calls it for kWorkerOnly tasks. Producers call it for
  // kAny tasks if inline execution is off or too slow. Costs one atomic load if nobody waits.
  void WakeWorkers(int n);
  void WakeReserve();

  // The next push or pop uses the new values.
  void SetScheduling(bool weighted, const std::array<int, kPriorityCount>& weights);
  void SetCapacity(Priority priority, size_t tasks);  // ignored for Critical

  size_t depth(Priority priority) const;  // queued now
  size_t worker_only_depth() const;
  size_t total_depth() const;
  uint64_t refused(Priority priority) const;  // refused pushes since the start
  ChannelStats stats() const;

 private:
  struct Impl;
  std::unique_ptr<Impl> impl_;
};

}  // namespace kiwi::runtime
