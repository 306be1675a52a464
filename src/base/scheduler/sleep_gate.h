// Internals of PriorityChannel: the queue for one priority level (TaskQueue), and the mechanism
// that puts idle workers to sleep (SleepGate).
#pragma once

#include <concurrentqueue.h>

#include <array>
#include <atomic>
#include <chrono>
#include <cstddef>
#include <cstdint>
#include <map>

#include "base/check.h"
#include "base/mutex.h"
#include "base/scheduler/priority_channel.h"

namespace kiwi::scheduler {

// One level of the priority channel: a bounded queue, plus the tasks that are waiting because it is
// full (docs/decisions/053-one-order-per-priority.md). The queue has one FIFO per Affinity, called
// a lane.
//
// Thread-safe. Producers take a short lock, which gives their tasks a total order. Consumers take
// no lock unless tasks are waiting for space.
class TaskQueue {
 public:
  // How many tasks Admit has moved into the queue. The caller must wake threads to run them.
  struct Admitted {
    int fast = 0;
    int worker_only = 0;
  };

  struct Popped {
    Task* task = nullptr;
    // The number of tasks, queued by TryPushBehindFast, that this pop has moved to the worker-only
    // lane. The caller must wake workers to run them.
    int moved = 0;
  };

  // Queues the task. Returns false if the queue is full or other tasks are waiting for space.
  bool TryPush(Task* task, Affinity affinity) { return TryEnqueue({task, affinity}, affinity); }
  // Queues a worker-only task in the fast (kAny) lane, so that it cannot overtake the fast tasks.
  // When TryPop reaches the task, it moves the task to the worker-only lane. Returns false if no
  // fast task is queued or the level is full.
  bool TryPushBehindFast(Task* task) {
    return depth(Affinity::kAny) > 0 && TryEnqueue({task, Affinity::kWorkerOnly}, Affinity::kAny);
  }
  // Puts a task on the waiting list after TryPush has refused it. The caller must then call Admit,
  // because a consumer may have freed a slot in the meantime.
  WaitId Wait(Task* task, Affinity affinity) {
    WriterLock lock(mu_);
    task->OnWaitBegins();
    const WaitId wait_id = refused_.fetch_add(1, std::memory_order_relaxed) + 1;
    waiting_.emplace_hint(waiting_.end(), wait_id, Entry{task, affinity});
    has_waiting_.store(true, std::memory_order_seq_cst);
    return wait_id;
  }
  // Removes a waiting task. Returns false if it has entered the queue already.
  bool Withdraw(WaitId wait_id) {
    WriterLock lock(mu_);
    const auto found = waiting_.find(wait_id);
    if (found == waiting_.end()) return false;
    EndWait(found);
    return true;
  }
  // Pops the oldest task with this affinity; the result's task is null if there is none. After
  // popping a task, the caller must call Admit.
  Popped TryPop(Affinity affinity) {
    Lane& lane = LaneOf(affinity);
    Popped popped;
    Entry entry;
    while (depth(affinity) > 0 && lane.queue.try_dequeue_from_producer(lane.producer, entry)) {
      if (entry.affinity == affinity) [[likely]] {
        lane.popped.fetch_add(1, std::memory_order_seq_cst);
        popped.task = entry.task;
        break;
      }
      MoveToOwnLane(entry, lane);
      ++popped.moved;
    }
    return popped;
  }
  // Moves tasks from the waiting list into the queue, oldest first, until the queue is full. No
  // task can be left waiting while there is space: `popped` and `has_waiting_` are seq_cst, so
  // either a consumer sees the waiting task, or the task's producer sees the free slot.
  Admitted Admit() {
    Admitted admitted;
    if (!has_waiting_.load(std::memory_order_seq_cst)) [[likely]]
      return admitted;
    WriterLock lock(mu_);
    while (!waiting_.empty() && !full()) {
      const Entry next = EndWait(waiting_.begin());
      Enqueue(next, next.affinity);
      ++(next.affinity == Affinity::kAny ? admitted.fast : admitted.worker_only);
    }
    return admitted;
  }
  // Sets the maximum number of queued tasks. The caller must then call Admit, in case waiting tasks
  // now fit.
  void SetCapacity(size_t tasks) {
    WriterLock lock(mu_);
    capacity_ = tasks;
  }

  size_t depth(Affinity affinity) const {
    const Lane& lane = lanes_[static_cast<size_t>(affinity)];
    const uint64_t in = lane.pushed.load(std::memory_order_seq_cst);
    const uint64_t out = lane.popped.load(std::memory_order_seq_cst);
    return in > out ? in - out : 0;
  }
  size_t depth() const { return depth(Affinity::kAny) + depth(Affinity::kWorkerOnly); }
  // Totals since the start.
  uint64_t pushed() const {
    ReaderLock lock(mu_);
    return lanes_[0].pushed.load() + lanes_[1].pushed.load() - moved_;
  }
  uint64_t popped() const {
    ReaderLock lock(mu_);
    return lanes_[0].popped.load() + lanes_[1].popped.load() - moved_;
  }
  uint64_t refused() const { return refused_.load(std::memory_order_relaxed); }

 private:
  struct Entry {
    Task* task = nullptr;
    Affinity affinity = Affinity::kAny;
  };
  // The FIFO for one Affinity. ConcurrentQueue preserves order only per producer, so all threads
  // share one producer token. `pushed` and `popped` are on separate cache lines, to avoid false
  // sharing between producers and consumers.
  struct Lane {
    alignas(64) std::atomic<uint64_t> pushed{0};
    alignas(64) std::atomic<uint64_t> popped{0};
    alignas(64) moodycamel::ConcurrentQueue<Entry> queue;
    moodycamel::ProducerToken producer{queue};
  };
  using Waiters = std::map<WaitId, Entry>;

  Lane& LaneOf(Affinity affinity) { return lanes_[static_cast<size_t>(affinity)]; }
  bool full() const KIWI_REQUIRES(mu_) { return depth() >= capacity_; }
  bool TryEnqueue(Entry entry, Affinity to) KIWI_EXCLUDES(mu_) {
    WriterLock lock(mu_);
    if (!waiting_.empty() || full()) return false;
    Enqueue(entry, to);
    return true;
  }
  void Enqueue(Entry entry, Affinity to) KIWI_REQUIRES(mu_) {
    Lane& lane = LaneOf(to);
    KIWI_CHECK(lane.queue.enqueue(lane.producer, entry), "out of memory");
    lane.pushed.fetch_add(1, std::memory_order_seq_cst);  // SleepGate::Wake needs seq_cst.
  }
  // Moves a task that was queued by TryPushBehindFast to the worker-only lane. The task still
  // counts toward the level's capacity.
  void MoveToOwnLane(Entry entry, Lane& from) KIWI_EXCLUDES(mu_) {
    WriterLock lock(mu_);
    Enqueue(entry, entry.affinity);
    from.popped.fetch_add(1, std::memory_order_seq_cst);
    ++moved_;
  }
  Entry EndWait(Waiters::iterator place) KIWI_REQUIRES(mu_) {
    const Entry waiter = place->second;
    waiting_.erase(place);
    if (waiting_.empty()) has_waiting_.store(false, std::memory_order_seq_cst);
    waiter.task->OnWaitEnds();
    return waiter;
  }

  std::array<Lane, 2> lanes_;  // indexed by Affinity
  std::atomic<bool> has_waiting_{false};
  std::atomic<uint64_t> refused_{0};
  alignas(64) mutable SharedMutex mu_;  // Unlike Mutex, spins before it sleeps.
  size_t capacity_ KIWI_GUARDED_BY(mu_) = SIZE_MAX;
  // Tasks moved by MoveToOwnLane. They appear in the counters of both lanes.
  uint64_t moved_ KIWI_GUARDED_BY(mu_) = 0;
  Waiters waiting_ KIWI_GUARDED_BY(mu_);
};

// Lets workers sleep while there is nothing to do. While no worker is asleep, a wake-up costs one
// atomic load. Wake-ups are never lost, even if one arrives between a worker's last check for work
// and its going to sleep.
//
// Thread-safe.
class SleepGate {
 public:
  // Wakes up to n sleeping threads. If none sleeps, the next Sleep returns at once. The caller must
  // first publish its work with a seq_cst operation.
  void Wake(int n);

  // Sleeps until Wake is called, for at most timeout_ms. No task can be missed, because `has_work`
  // is called after waiting_ is incremented: either `has_work` sees the task, or the task's
  // producer sees this thread waiting and wakes it.
  template <typename HasWork>
  void Sleep(int timeout_ms, HasWork has_work) {
    waiting_.fetch_add(1, std::memory_order_seq_cst);
    if (!pending_.exchange(false, std::memory_order_seq_cst) && !has_work()) {
      WaitForToken(timeout_ms);
    }
    waiting_.fetch_sub(1, std::memory_order_seq_cst);
  }

  int waiting() const { return waiting_.load(std::memory_order_relaxed); }

 private:
  void WaitForToken(int timeout_ms);

  std::atomic<int> waiting_{0};       // Threads that sleep or are about to.
  std::atomic<bool> pending_{false};  // Wake was called while no thread was asleep.

  Mutex mu_;
  CondVar wakeup_granted_;
  int asleep_ KIWI_GUARDED_BY(mu_) = 0;   // Threads inside WaitForToken.
  int wakeups_ KIWI_GUARDED_BY(mu_) = 0;  // Wake-ups not consumed yet; at most asleep_.
};

inline void SleepGate::Wake(int n) {
  // The caller's push, this load, and Sleep's increment and has_work() are all seq_cst. So either
  // this thread sees the sleeper, or the sleeper sees the work (as in Dekker's algorithm).
  if (waiting_.load(std::memory_order_seq_cst) == 0) {
    pending_.exchange(true, std::memory_order_seq_cst);
    // A thread that has entered Sleep meanwhile may have missed pending_. If there is one, continue
    // below and wake it explicitly.
    if (waiting_.load(std::memory_order_seq_cst) == 0) return;
  }
  MutexLock lock(mu_);
  for (; n > 0 && wakeups_ < asleep_; --n) {
    ++wakeups_;
    wakeup_granted_.NotifyOne();
  }
  // Set pending_ in case a thread has entered Sleep but has not blocked yet. WaitForToken checks
  // the flag under the mutex.
  if (n > 0) pending_.store(true, std::memory_order_seq_cst);
}

inline void SleepGate::WaitForToken(int timeout_ms) {
  const auto deadline = std::chrono::steady_clock::now() + std::chrono::milliseconds(timeout_ms);
  MutexLock lock(mu_);
  if (pending_.exchange(false, std::memory_order_seq_cst)) return;
  ++asleep_;
  while (wakeups_ == 0) {
    const auto left = deadline - std::chrono::steady_clock::now();
    if (left <= std::chrono::nanoseconds(0)) break;
    wakeup_granted_.WaitFor(mu_, left);
  }
  if (wakeups_ > 0) --wakeups_;
  --asleep_;
}

}  // namespace kiwi::scheduler
