#include "base/scheduler/unique_task.h"

#include <utility>

namespace kiwi::scheduler {

UniqueTask::UniqueTask(PriorityChannel* channel, Priority priority, Affinity affinity,
                       std::function<void(UniqueTask&)> body)
    : channel_(channel), priority_(priority), affinity_(affinity), body_(std::move(body)) {}

bool UniqueTask::Schedule() {
  if (scheduled_.exchange(true)) return false;
  channel_->Push(this, priority_, affinity_);
  return true;
}

}  // namespace kiwi::scheduler
