#include "server/unique_task.h"

#include <utility>

#include "base/check.h"

namespace kiwi::server {

UniqueTask::UniqueTask(runtime::PriorityChannel* channel, runtime::Priority priority,
                       runtime::Affinity affinity, std::function<void(UniqueTask&)> body)
    : channel_(channel), priority_(priority), affinity_(affinity), body_(std::move(body)) {}

bool UniqueTask::Schedule() {
  if (scheduled_.exchange(true)) return false;
  if (channel_->TryPush(this, priority_, affinity_)) return true;
  KIWI_CHECK(priority_ != runtime::Priority::kCritical, "Critical is never refused");
  Rearm();
  return false;
}

}  // namespace kiwi::server
