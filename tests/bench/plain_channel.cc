// The channel as it would be without priorities: one plain queue for each affinity, with the same
// bound, the same wake-ups and the same promises, but no levels. Linked into
// kiwi-server-plain-queue instead of src/base/scheduler/priority_channel.cc, so that what is
// measured is the server as it is, and the server has no switch for it. A level's depth is
// everybody's.
#include <utility>

#include "base/scheduler/channel_impl.h"
#include "base/scheduler/priority_channel.h"

namespace kiwi::scheduler {
namespace {

constexpr auto kOnlyLevel = static_cast<size_t>(Priority::kNormal);

thread_local bool worker_lane_first = false;

}  // namespace

struct PriorityChannel::Impl {
  TaskQueue queue;
  std::function<void()> wake_loop;
  SleepGate gate;
  SleepGate reserve_gate;

  void Admit() {
    const TaskQueue::Admitted admitted = queue.Admit();
    if (admitted.worker_only > 0) gate.Wake(admitted.worker_only);
    if (admitted.fast > 0 && wake_loop) wake_loop();
  }

  Task* Pop(Affinity affinity) {
    const TaskQueue::Popped popped = queue.TryPop(affinity);
    if (popped.moved > 0) gate.Wake(popped.moved);
    if (popped.task != nullptr) Admit();
    return popped.task;
  }
};

PriorityChannel::PriorityChannel(const ChannelOptions& options) : impl_(std::make_unique<Impl>()) {
  impl_->queue.SetCapacity(options.capacity[kOnlyLevel]);
}

PriorityChannel::~PriorityChannel() = default;

bool PriorityChannel::TryPush(Task* task, Priority, Affinity affinity) {
  if (!impl_->queue.TryPush(task, affinity)) return false;
  if (affinity == Affinity::kWorkerOnly) impl_->gate.Wake(1);
  return true;
}

bool PriorityChannel::TryPushBehindFast(Task* task, Priority) {
  return impl_->queue.TryPushBehindFast(task);
}

WaitId PriorityChannel::Push(Task* task, Priority priority, Affinity affinity) {
  if (TryPush(task, priority, affinity)) return kDidNotWait;
  const WaitId wait_id = impl_->queue.Wait(task, affinity);
  impl_->Admit();
  return wait_id;
}

bool PriorityChannel::Withdraw(WaitId wait_id, Priority) { return impl_->queue.Withdraw(wait_id); }

Task* PriorityChannel::TryPopForWorker() {
  Task* task = impl_->Pop(worker_lane_first ? Affinity::kWorkerOnly : Affinity::kAny);
  if (task == nullptr)
    task = impl_->Pop(worker_lane_first ? Affinity::kAny : Affinity::kWorkerOnly);
  if (task != nullptr) worker_lane_first = !worker_lane_first;
  return task;
}

Task* PriorityChannel::TryPopInline() { return impl_->Pop(Affinity::kAny); }

Task* PriorityChannel::TryPopAbove(Priority) { return nullptr; }
Task* PriorityChannel::TryPopUrgent() { return nullptr; }

void PriorityChannel::SetLoopWaker(std::function<void()> wake) {
  impl_->wake_loop = std::move(wake);
}

void PriorityChannel::WaitForWork(int timeout_ms) {
  impl_->gate.Sleep(timeout_ms, [this] { return worker_only_depth() > 0; });
}

void PriorityChannel::WaitForUrgentWork(int timeout_ms) {
  impl_->reserve_gate.Sleep(timeout_ms, [] { return false; });
}

void PriorityChannel::WakeWorkers(int n) { impl_->gate.Wake(n); }
void PriorityChannel::WakeReserve() { impl_->reserve_gate.Wake(1); }

void PriorityChannel::SetScheduling(bool, const std::array<int, kPriorityCount>&) {}

void PriorityChannel::SetCapacity(Priority priority, size_t tasks) {
  if (priority != Priority::kNormal) return;
  impl_->queue.SetCapacity(tasks);
  impl_->Admit();
}

size_t PriorityChannel::depth(Priority) const { return impl_->queue.depth(); }
size_t PriorityChannel::worker_only_depth() const {
  return impl_->queue.depth(Affinity::kWorkerOnly);
}
size_t PriorityChannel::total_depth() const { return impl_->queue.depth(); }

ChannelStats PriorityChannel::stats() const {
  ChannelStats s;
  s.popped[kOnlyLevel] = impl_->queue.popped();
  s.pushed[kOnlyLevel] = impl_->queue.pushed();
  s.refused[kOnlyLevel] = impl_->queue.refused();
  return s;
}

}  // namespace kiwi::scheduler
