// Lets workers sleep while there is nothing to do. A wake-up costs one atomic load while nobody
// sleeps, and is never lost, even between a worker's last check and its sleep.
#pragma once

#include <atomic>
#include <chrono>

#include "base/mutex.h"

namespace kiwi::runtime {

// Thread-safe.
class SleepGate {
 public:
  // Wakes up to n sleeping threads. If none sleeps, the next Sleep returns at once. The caller must
  // first publish its work with a seq_cst operation.
  void Wake(int n);

  // Sleeps until it is woken, but at most timeout_ms. Calls `has_work` once more after the thread
  // has announced itself. So either this thread sees a task that was pushed before, or the producer
  // sees the sleeping thread.
  template <typename HasWork>
  void Sleep(int timeout_ms, HasWork has_work) {
    waiting_.fetch_add(1, std::memory_order_seq_cst);
    if (!pending_.exchange(false, std::memory_order_seq_cst) && !has_work()) {
      WaitForTicket(timeout_ms);
    }
    waiting_.fetch_sub(1, std::memory_order_seq_cst);
  }

  int waiting() const { return waiting_.load(std::memory_order_relaxed); }

 private:
  void WaitForTicket(int timeout_ms);

  std::atomic<int> waiting_{0};       // announced: asleep, or about to be
  std::atomic<bool> pending_{false};  // a wake-up while nobody was asleep

  Mutex mu_;
  CondVar ticket_granted_;
  int asleep_ KIWI_GUARDED_BY(mu_) = 0;   // inside WaitForTicket
  int tickets_ KIWI_GUARDED_BY(mu_) = 0;  // granted and not taken yet; at most asleep_
};

inline void SleepGate::Wake(int n) {
  // The caller's earlier change, and Sleep's announcement and last check, are all seq_cst
  // operations. So at least one side sees the other (Dekker).
  if (waiting_.load(std::memory_order_seq_cst) == 0) {
    pending_.exchange(true, std::memory_order_seq_cst);
    // A thread that has announced itself meanwhile may have missed the flag, so continue and wake
    // it.
    if (waiting_.load(std::memory_order_seq_cst) == 0) return;
  }
  MutexLock lock(mu_);
  for (; n > 0 && tickets_ < asleep_; --n) {
    ++tickets_;
    ticket_granted_.NotifyOne();
  }
  // A thread that has announced itself but is not waiting yet checks the flag under the mutex.
  if (n > 0) pending_.store(true, std::memory_order_seq_cst);
}

inline void SleepGate::WaitForTicket(int timeout_ms) {
  const auto deadline = std::chrono::steady_clock::now() + std::chrono::milliseconds(timeout_ms);
  MutexLock lock(mu_);
  if (pending_.exchange(false, std::memory_order_seq_cst)) return;
  ++asleep_;
  while (tickets_ == 0) {
    const auto left = deadline - std::chrono::steady_clock::now();
    if (left <= std::chrono::nanoseconds(0)) break;
    ticket_granted_.WaitFor(mu_, left);
  }
  if (tickets_ > 0) --tickets_;
  --asleep_;
}

}  // namespace kiwi::runtime
