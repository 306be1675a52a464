// Tasks that other threads pass to a loop: an intrusive lock-free stack. The loop takes all tasks
// at once and reverses them, so they run in FIFO order. One compare-and-swap per post, no
// allocation.
#pragma once

#include <atomic>

#include "base/check.h"
#include "net/loop.h"

namespace kiwi::net {

class TaskStack {
 public:
  // Returns false if the stack is sealed.
  bool Push(LoopTask* task) {
    KIWI_CHECK(!task->posted_.exchange(true, std::memory_order_relaxed),
               "a task is posted again before it ran");
    LoopTask* head = head_.load(std::memory_order_relaxed);
    do {
      if (head == Seal()) {
        task->posted_.store(false, std::memory_order_relaxed);
        return false;
      }
      task->next_ = head;
    } while (!head_.compare_exchange_weak(head, task, std::memory_order_seq_cst,
                                          std::memory_order_relaxed));
    return true;
  }

  bool empty() const { return head_.load(std::memory_order_seq_cst) == nullptr; }

  // Runs all tasks that are on the stack now; tasks pushed meanwhile wait for the next call.
  // Returns their number.
  size_t RunAll() {
    if (head_.load(std::memory_order_relaxed) == nullptr) return 0;
    LoopTask* newest = head_.exchange(nullptr, std::memory_order_acquire);
    LoopTask* oldest = nullptr;
    while (newest != nullptr) {
      LoopTask* next = newest->next_;
      newest->next_ = oldest;
      oldest = newest;
      newest = next;
    }
    size_t n = 0;
    while (oldest != nullptr) {
      LoopTask* task = oldest;
      oldest = task->next_;
      task->posted_.store(false, std::memory_order_relaxed);
      task->RunOnLoop();  // may destroy the task
      ++n;
    }
    return n;
  }

  // Seals an empty stack, so that every later Push fails. Returns false if it is not empty.
  bool SealIfEmpty() {
    LoopTask* expected = nullptr;
    return head_.compare_exchange_strong(expected, Seal(), std::memory_order_acq_rel);
  }

 private:
  // An address that no task can have.
  LoopTask* Seal() const { return reinterpret_cast<LoopTask*>(const_cast<TaskStack*>(this)); }

  std::atomic<LoopTask*> head_{nullptr};
};

}  // namespace kiwi::net
