#include "base/runtime/service.h"

#include <algorithm>

#include "base/clock.h"
#include "base/runtime/runtime.h"
#include "base/thread.h"

namespace kiwi::runtime {

Service::Service(std::string name, Runtime* runtime, Phase phase, size_t tasks_max)
    : name_(std::move(name)), runtime_(runtime), phase_(phase), tasks_max_(tasks_max) {
  if (runtime_ != nullptr) runtime_->Add(this);
}

Service::~Service() {
  Stop();
  if (runtime_ != nullptr) runtime_->Remove(this);
}

// A thread sleeps in real time, even if the runtime's clock stands still or drifts.
int64_t Service::NowNs() const {
  return runtime_ != nullptr && runtime_->simulated() ? runtime_->NowNs()
                                                      : SystemClock().MonotonicNs();
}

Status Service::Start(Duration period, std::function<void()> tick) {
  MutexLock lock(mu_);
  if (started_ || stopping_) return {};
  period_ = period;
  tick_ = std::move(tick);
  wake_ns_ = NowNs();
  if (runtime_ != nullptr && runtime_->simulated()) {
    started_ = true;
    return {};
  }
  return Launch([this] {
    while (!stopping_) {
      RunDue();
      MutexLock idle(mu_);
      AwaitWork();
    }
  });
}

Status Service::StartLoop(std::function<void()> loop) {
  MutexLock lock(mu_);
  return started_ || stopping_ ? Status() : Launch(std::move(loop));
}

Status Service::Launch(std::function<void()> run) {
  KIWI_RETURN_IF_ERROR(StartThread(name_, &thread_, std::move(run)));
  started_ = true;
  return {};
}

void Service::Signal() {
  std::deque<std::function<void()>> dropped;
  MutexLock lock(mu_);
  stopping_ = true;
  dropped.swap(tasks_);
  changed_.NotifyOne();
}

void Service::Stop() {
  Signal();
  if (thread_.joinable()) thread_.join();
}

bool Service::Post(std::function<void()> task) {
  MutexLock lock(mu_);
  if (stopping_ || tasks_.size() >= tasks_max_) return false;
  tasks_.push_back(std::move(task));
  changed_.NotifyOne();
  return true;
}

void Service::WakeAfter(Duration delay) {
  const int64_t at_ns = NowNs() + std::min(delay, kNever).count();
  MutexLock lock(mu_);
  if (at_ns >= wake_ns_) return;
  wake_ns_ = at_ns;
  changed_.NotifyOne();
}

bool Service::Sleep(Duration duration) {
  WakeAfter(duration);
  MutexLock lock(mu_);
  AwaitWork();
  wake_ns_ = INT64_MAX;
  return !stopping_;
}

bool Service::Idle() {
  constexpr int64_t kIdleAfterNs = 1000 * kNsPerMs;
  const int64_t now_ns = NowNs();
  Activity found = Activity::kRecent;
  if (activity_.compare_exchange_strong(found, Activity::kSeen)) active_ns_ = now_ns;
  return now_ns - active_ns_ >= kIdleAfterNs &&
         activity_.compare_exchange_strong(found, Activity::kIdle);
}

void Service::AwaitWork() {
  for (int64_t now_ns = NowNs(); tasks_.empty() && !stopping_ && now_ns < wake_ns_;
       now_ns = NowNs())
    changed_.WaitFor(mu_, Duration(wake_ns_ - now_ns));
}

bool Service::RunDue() {
  std::function<void()> task;
  bool ticks = false;
  {
    MutexLock lock(mu_);
    // In a simulation, a service that waits is still on the stack.
    if (!tick_ || !started_ || stopping_ || busy_) return false;
    const int64_t now_ns = NowNs();
    ticks = now_ns >= wake_ns_;
    if (ticks) wake_ns_ = now_ns + period_.count();
    if (!tasks_.empty()) {
      task = std::move(tasks_.front());
      tasks_.pop_front();
    }
    busy_ = true;
  }
  if (task) task();
  if (ticks && !stopping_) tick_();
  MutexLock lock(mu_);
  busy_ = false;
  return ticks || task != nullptr;
}

}  // namespace kiwi::runtime
