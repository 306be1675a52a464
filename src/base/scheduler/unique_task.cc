#include "base/scheduler/unique_task.h"

#include <utility>

namespace kiwi::scheduler {

UniqueTask::UniqueTask(PriorityChannel* channel, Priority priority,
                       std::function<void(UniqueTask&)> body)
    : channel_(channel), priority_(priority), body_(std::move(body)) {}

bool UniqueTask::Schedule() {
  if (scheduled_.exchange(true)) return false;
  channel_->Push(this, priority_);
  return true;
}

}  // namespace kiwi::scheduler
