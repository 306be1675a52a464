// The storage pool: the worker threads that run tasks from the priority channel. The pool can be
// resized while it is running. An optional reserve worker takes only Critical and High tasks,
// so that those tasks never have to wait for a busy worker.
#pragma once

#include <atomic>
#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "base/function_ref.h"
#include "base/scheduler/priority_channel.h"
#include "base/status.h"

namespace kiwi::scheduler {

struct WorkerPoolStats {
  int wanted = 0;
  int alive = 0;
  int busy = 0;
  uint64_t tasks_run = 0;
  uint64_t reserve_tasks = 0;  // The part of tasks_run that the reserve worker ran.
  // Total lifetime of all threads, including those that have ended and the reserve worker.
  int64_t alive_thread_ns = 0;
};

// Thread-safe.
class WorkerPool {
 public:
  // Marks a scope in which the calling thread waits for another machine or a background job, or
  // runs a busy script. If the thread is a worker, its pool runs a substitute until the end of the
  // scope. Scopes may nest. The waits of base/runtime do this by themselves.
  class LongWait {
   public:
    static constexpr int kSubstitutesMax = 64;  // per pool

    LongWait();
    ~LongWait();
    LongWait(const LongWait&) = delete;
    LongWait& operator=(const LongWait&) = delete;

   private:
    bool added_ = false;
  };

  // Calls `read`, which waits for a disk. If the thread is a worker, its task meanwhile does not
  // count toward ChannelOptions::low_running_max, because it needs no core.
  static void AwaitDisk(FunctionRef<void()> read);

  // The channel must outlive the pool. Threads are named "<name>-<n>", with n counting up from 0.
  WorkerPool(PriorityChannel* channel, std::string name);
  ~WorkerPool();  // Calls Stop.
  WorkerPool(const WorkerPool&) = delete;
  WorkerPool& operator=(const WorkerPool&) = delete;

  // Sets the number of threads (>= 0). If the pool grows, returns once the new threads have
  // started. If it shrinks, returns immediately, and each surplus thread exits after its current
  // task. If the operating system cannot create a thread, the pool keeps the threads that it has
  // (see size()). Has no effect after Stop().
  void Resize(int threads);
  // Starts or stops the reserve worker, which is initially off. Any thread may call this, including
  // the reserve worker. Stopping does not block: the worker exits after its current task.
  void SetReserve(bool on);
  // Lowers the limit of LongWait::kSubstitutesMax, so that tests can wait without a substitute.
  void SetSubstitutesMax(int substitutes);
  // Stops all threads after their current tasks, and leaves queued tasks in the channel. Must not
  // be called from a worker. Idempotent.
  void Stop();

  int size() const;   // The target number of threads, excluding the reserve worker.
  int alive() const;  // Threads that exist now.
  int busy() const;   // Threads that are running a task.
  uint64_t tasks_run() const;
  WorkerPoolStats stats() const;

 private:
  struct Impl;
  std::unique_ptr<Impl> impl_;
};

}  // namespace kiwi::scheduler
