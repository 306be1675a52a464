// The storage pool: threads that run tasks from the channel. It can be resized while it works. An
// optional reserve worker takes only critical and high-priority tasks (TryPopUrgent), so that these
// never wait for busy workers.
#pragma once

#include <atomic>
#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "base/scheduler/priority_channel.h"
#include "base/status.h"

namespace kiwi::scheduler {

struct WorkerPoolStats {
  int wanted = 0;
  int alive = 0;
  int busy = 0;
  uint64_t tasks_run = 0;
  uint64_t reserve_tasks = 0;  // the reserve worker's part of tasks_run
  // Total lifetime of all threads, including those that have ended and the reserve worker.
  int64_t alive_thread_ns = 0;
};

// Thread-safe.
class WorkerPool {
 public:
  // Marks a scope in which the calling thread waits for another machine. If that thread is a
  // worker, its pool runs one more thread meanwhile, as a substitute. Scopes may nest.
  class LongWait {
   public:
    static constexpr int kSubstitutesMax = 64;  // per pool

    LongWait();
    ~LongWait();
    LongWait(const LongWait&) = delete;
    LongWait& operator=(const LongWait&) = delete;

    // Returns true if the thread is a worker and no substitute could be started for it.
    bool lacks_substitute() const;

   private:
    bool added_ = false;
  };

  // The channel must outlive the pool. Threads are named "<name>-<n>", with n counting up from 0.
  WorkerPool(PriorityChannel* channel, std::string name);
  ~WorkerPool();  // Calls Stop.
  WorkerPool(const WorkerPool&) = delete;
  WorkerPool& operator=(const WorkerPool&) = delete;

  // Sets the number of threads (>= 0). If the pool grows, this returns once the new threads run. If
  // it shrinks, each leaving thread finishes its current task, and this does not wait for it. If
  // the operating system refuses a thread, the pool keeps the threads that it has (see size()). No
  // effect after Stop().
  void Resize(int threads);
  // Starts or stops the reserve worker. Off at first. Any thread may call this, even the reserve
  // worker. A stopped worker finishes its task first, and nobody waits for it.
  void SetReserve(bool on);
  // Ends all threads after their current tasks and leaves the channel as it is. Not allowed on a
  // worker. Idempotent.
  void Stop();

  int size() const;   // The wanted number of threads, without the reserve worker.
  int alive() const;  // running now
  int busy() const;   // running a task
  uint64_t tasks_run() const;
  WorkerPoolStats stats() const;

 private:
  struct Impl;
  std::unique_ptr<Impl> impl_;
};

}  // namespace kiwi::scheduler
