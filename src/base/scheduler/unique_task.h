// A task that runs a function through the priority channel. Scheduling it repeatedly before it runs
// results in only one run.
#pragma once

#include <atomic>
#include <functional>

#include "base/scheduler/priority_channel.h"

namespace kiwi::scheduler {

// Thread-safe.
class UniqueTask final : public Task {
 public:
  // `channel` must outlive all calls to this object.
  UniqueTask(PriorityChannel* channel, Priority priority, std::function<void(UniqueTask&)> body);

  // Queues the task and returns true. Returns false if the task has not been rearmed since it was
  // last queued.
  bool Schedule();
  // Allows Schedule to queue the task again. The body must call this once: at its start if no
  // Schedule call may be lost, or at its end if runs must not overlap.
  void Rearm() { scheduled_.store(false); }
  void Run() override { body_(*this); }

 private:
  PriorityChannel* const channel_;
  const Priority priority_;
  const std::function<void(UniqueTask&)> body_;
  std::atomic<bool> scheduled_{false};
};

}  // namespace kiwi::scheduler
