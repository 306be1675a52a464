// Lets idle workers sleep until PriorityChannel has a task for them.
#pragma once

#include <atomic>
#include <chrono>

#include "base/mutex.h"

namespace kiwi::scheduler {

// While no worker is asleep, a wake-up costs one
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
