// A net loop: one thread with one libuv loop and its connections.
//
// An iteration first reads once from each readable socket. It then runs the tasks that other
// threads have posted, calls the end-of-iteration hook (in which the server gives one priority
// its turn), and finally writes each connection's output. So all replies of an iteration are sent
// together. Many sockets share one system call for reading, and one for writing (socket_batch.h).
//
// A connection of a sliced priority is not read when it becomes readable. It waits in a list until
// the hook gives that priority a turn (ReadNext), so that its input costs nothing before then.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <string>

#include "base/scheduler/picker.h"
#include "base/status.h"

namespace kiwi::net {

class Connection;

// Work that another thread passes to a loop. A task is an intrusive list node owned by the posting
// thread, so posting allocates nothing. RunOnLoop() is called exactly once per Post, on the loop's
// thread. The task must not be destroyed or posted again until RunOnLoop() has started.
class LoopTask {
 public:
  LoopTask() = default;
  LoopTask(const LoopTask&) = delete;
  LoopTask& operator=(const LoopTask&) = delete;
  virtual ~LoopTask() = default;
  virtual void RunOnLoop() = 0;

 private:
  friend class TaskStack;
  LoopTask* next_ = nullptr;
  std::atomic<bool> posted_{false};
};

struct LoopOptions {
  std::string name = "kiwi-net-0";
  size_t read_chunk_bytes = 64 << 10;  // maximum size of one read into the loop's shared buffer
  // How long to keep polling after the last event before sleeping (see Spinning). 0 disables it.
  int64_t spin_us = 0;
  // How long a closing connection may take to send its remaining output.
  int64_t close_linger_ms = 10'000;
  // Limit on the input that handlers hold (Connection::HoldInput). The loops of a pool share it.
  size_t held_input_bytes_max = SIZE_MAX;
};

// Counters since the loop started. Only the loop's thread writes them.
struct LoopStats {
  uint64_t iterations = 0;
  uint64_t tasks = 0;
  uint64_t reads = 0;
  uint64_t bytes_in = 0;
  uint64_t flushes = 0;  // attempts to write a connection's output
  uint64_t bytes_out = 0;
  uint64_t batched = 0;  // reads and writes that have shared a system call
};

class Loop {
 public:
  // The constructor does not fail. If no descriptors are available, Start returns the error.
  explicit Loop(const LoopOptions& options);
  ~Loop();  // Calls Stop.
  Loop(const Loop&) = delete;
  Loop& operator=(const Loop&) = delete;

  // Sets a hook that runs at the end of each iteration, before output is written. If it returns
  // true (work is left), the next poll does not block. Otherwise it runs again if tasks have
  // arrived. Call before Start.
  void SetEndOfIteration(std::function<bool()> hook);
  // Sets a hook that runs last in each iteration, after output is written. It must write its own
  // output with Connection::WriteNow. Its result means the same as above. Call before Start.
  void SetBeforePoll(std::function<bool()> hook);
  // Data that the owner attaches to the loop. Set before Start; lives as long as the loop.
  void SetContext(std::shared_ptr<void> context);
  void* context() const;
  Status Start();
  // Closes all connections and ends the thread, after all posted tasks have run. Idempotent. Must
  // not be called on the loop's own thread.
  void Stop();

  // --- any thread ---

  // Queues a task to run on the loop, in FIFO order. Posting costs a system call only if the loop
  // is asleep. After Stop, returns false and does not run the task.
  bool Post(LoopTask* task);
  // Allocates, so use it only for infrequent tasks.
  bool PostFunction(std::function<void()> function);
  void Wake();  // starts an iteration soon
  bool InLoopThread() const;
  bool running() const;  // between Start and the end of Stop
  // Includes connections that are moving here, and excludes pinned ones.
  size_t connection_count() const;
  // Returns the number of connections that wait to be read. Those that wait for a turn of Low do
  // not count, because they are meant to wait.
  size_t waiting() const;
  // Returns the total time of the iterations that had work, including the current one.
  int64_t total_busy_ns() const;
  // Returns how long the current iteration has been running, or 0 while the loop polls.
  int64_t busy_us() const;
  int64_t woke_ns() const;  // monotonic start time of the current iteration, or 0 while polling
  // Hold keeps a LoopPool from removing this loop until Release, even if it has no connections. Use
  // it if a connection has closed, but its unfinished work will still post a task to the loop.
  void Hold();
  void Release();
  size_t holds() const;
  LoopStats stats() const;
  const std::string& name() const;

  // --- the loop's thread, or before Start ---

  // Makes connections of the priority `first` and below wait for ReadNext. Initially it is Heavy.
  void SliceFrom(scheduler::Priority first);
  // Names the priorities whose requests the handlers refuse. These get twice the room for input, so
  // that waiting clients learn of the refusal even if the earlier requests never finish.
  void SetRefused(scheduler::PrioritySet refused);
  // Returns the priorities of the connections that wait for ReadNext.
  scheduler::PrioritySet waiting_priorities() const;
  // Reads from the connection of this priority that has waited longest. Returns false if none does.
  bool ReadNext(scheduler::Priority priority);
  // Writes the output so far, which would otherwise wait for the end-of-iteration hook. Only that
  // hook may call this.
  void FlushOutput();
  // Calls fn every period_ms until the loop stops.
  void AddTimer(int64_t period_ms, std::function<void()> fn);
  // Starts an iteration when the monotonic clock reaches `at_ns`. Does nothing if an earlier
  // wake-up is pending, or if no descriptor is free for the timer.
  void WakeAt(int64_t at_ns);
  // Calls fn once, after the end-of-iteration hook has run and this iteration's output is written.
  void AfterOutput(std::function<void()> fn);
  // Calls fn for each open connection that is not pinned; fn may close or move it.
  void ForEachConnection(const std::function<void(Connection&)>& fn);

  struct Impl;
  Impl& impl() { return *impl_; }

 private:
  std::unique_ptr<Impl> impl_;
};

// Keeps a LoopPool from removing the loop until the end of the scope. For example, once a thread
// has handed back a connection's batch, the connection may close and its loop may be removed. The
// thread therefore needs a hold if it still has to wake that loop.
class LoopHold {
 public:
  explicit LoopHold(Loop& loop) : loop_(loop) { loop_.Hold(); }
  ~LoopHold() { loop_.Release(); }
  LoopHold(const LoopHold&) = delete;
  LoopHold& operator=(const LoopHold&) = delete;

 private:
  Loop& loop_;
};

}  // namespace kiwi::net
