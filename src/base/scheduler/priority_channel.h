// A queue of tasks for each priority. Each net loop has a channel of its own, and the workers share
// one (docs/decisions/053-one-order-per-priority.md).
//
// A push takes no lock and always succeeds. Within a priority, a task whose push has ended before
// that of another began is taken first, whichever threads push them. The channel needs no bound of
// its own, because a connection has one task at a time.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <memory>

#include "base/scheduler/picker.h"
#include "base/scheduler/priority.h"

namespace kiwi::scheduler {

// A unit of work, such as one connection's batch of requests. The thread that pushes a task keeps
// ownership of it; the channel stores only the pointer. Run() is called exactly once per push, on
// the thread that takes the task.
class Task {
 public:
  virtual ~Task() = default;
  virtual void Run() = 0;
};

struct ChannelOptions {
  // The number of queued tasks at which a priority is full. Critical never is. Heavy has the
  // capacity of Normal.
  std::array<size_t, kPriorityCount> capacity = {SIZE_MAX, 1024, 1024, 0, 1024};
  SchedulingPolicy scheduling = {};
  // Claim hands out no more Heavy and Low tasks at once. 0 stands for one fewer than there are
  // cores, and at least one, so that other requests find a free core.
  int low_running_max = 0;
};

// Thread-safe.
class PriorityChannel {
 public:
  struct Claimed {
    Task* task = nullptr;
    Picker::Turn turn = {};
  };

  explicit PriorityChannel(const ChannelOptions& options = {});
  ~PriorityChannel();  // Drops queued tasks without running or deleting them.
  PriorityChannel(const PriorityChannel&) = delete;
  PriorityChannel& operator=(const PriorityChannel&) = delete;

  // Queues the task, and wakes a sleeping worker. A net loop must be woken by the caller.
  void Push(Task* task, Priority priority);
  // Returns true if producers should slow down.
  bool full(Priority priority) const;
  // Returns the priorities that have tasks. A task may be counted just before it can be taken.
  PrioritySet waiting() const;

  // --- for a net loop, which picks among its tasks and its sockets itself ---
  // Returns the oldest task of the priority, or null. Only the channel's one consumer may call it.
  Task* TryPop(Priority priority);

  // --- for workers ---
  // Picks a task of priority `lowest` or above. If there is one, the caller must pass it to Run.
  Claimed Claim(Priority lowest = Priority::kLow);
  // Runs the task, and charges its time to its priority.
  void Run(const Claimed& claimed);
  // Interrupts the calling thread's task, and runs a few tasks of priority `lowest` or above, as
  // far as the picker prefers them. Their time is not charged to the interrupted task. Does nothing
  // outside Run.
  void Yield(Priority lowest);
  // Stops and resumes counting the calling thread's Heavy and Low tasks toward low_running_max.
  void BeginLongWait();
  void EndLongWait();
  // Blocks until Claim may find a task or the worker is woken, for at most timeout_ms. Wake-ups are
  // never lost.
  void WaitForWork(int timeout_ms);
  // Like WaitForWork, but for the reserve worker, which claims down to kUrgent. It is woken when
  // such a task arrives and no regular worker is idle.
  static constexpr Priority kUrgent = Priority::kHigh;
  void WaitForUrgentWork(int timeout_ms);
  void WakeWorkers(int n);
  void WakeReserve();

  void SetOptions(const ChannelOptions& options);
  size_t depth(Priority priority) const;  // The tasks that are queued now.
  size_t total_depth() const;
  uint64_t taken(Priority priority) const;  // Since the start.

 private:
  struct Impl;
  std::unique_ptr<Impl> impl_;
};

}  // namespace kiwi::scheduler
