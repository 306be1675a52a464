#include "base/thread.h"

#include <algorithm>
#include <chrono>
#include <utility>
#include <vector>

namespace kiwi {

Status RunInParallel(const std::string& name, size_t threads, size_t count,
                     FunctionRef<Status(size_t)> task) {
  std::atomic<size_t> next{0};
  std::atomic<bool> failed{false};
  Status first_error;  // Written only by the thread that sets `failed`.
  const auto work = [&] {
    for (size_t i = next++; i < count && !failed; i = next++) {
      if (Status status = task(i); !status.ok() && !failed.exchange(true))
        first_error = std::move(status);
    }
  };
  std::vector<std::thread> helpers;
  for (size_t i = 1; i < std::min(threads, count); ++i) {
    std::thread helper;
    if (!StartThread(name, &helper, work).ok()) break;
    helpers.push_back(std::move(helper));
  }
  work();
  for (std::thread& helper : helpers) helper.join();
  return first_error;
}

Status ServiceThread::Start(const std::string& name, int64_t period_ms,
                            std::function<void()> tick) {
  return StartLoop(name, [this, period_ms, tick = std::move(tick)] { Run(period_ms, tick); });
}

Status ServiceThread::StartLoop(const std::string& name, std::function<void()> loop) {
  return thread_.joinable() ? Status() : StartThread(name, &thread_, std::move(loop));
}

void ServiceThread::Stop() {
  std::deque<std::function<void()>> dropped;
  {
    MutexLock lock(mu_);
    stopping_ = true;
    dropped.swap(tasks_);
    changed_.NotifyAll();
  }
  if (thread_.joinable()) thread_.join();
}

bool ServiceThread::Post(std::function<void()> task) {
  MutexLock lock(mu_);
  if (stopping_ || tasks_.size() >= tasks_max_) return false;
  tasks_.push_back(std::move(task));
  changed_.NotifyOne();
  return true;
}

std::function<void(std::string, ServiceThread::Reply)> ServiceThread::Handler(
    std::function<Result<std::string>(const std::string&)> answer) {
  return [this, answer = std::move(answer)](std::string request, const Reply& reply) {
    if (!Post([answer, reply, request = std::move(request)] { reply(answer(request)); }))
      reply(Status(StatusCode::kBusy, "the node is overloaded or shutting down"));
  };
}

void ServiceThread::Wake() {
  MutexLock lock(mu_);
  woken_ = true;
  changed_.NotifyOne();
}

bool ServiceThread::Sleep(std::chrono::nanoseconds duration) {
  using std::chrono::steady_clock;
  const auto end = steady_clock::now() + duration;
  MutexLock lock(mu_);
  while (!woken_ && !stopping_ && steady_clock::now() < end)
    changed_.WaitFor(mu_, end - steady_clock::now());
  woken_ = false;
  return !stopping_;
}

void ServiceThread::Run(int64_t period_ms, const std::function<void()>& tick) {
  using std::chrono::steady_clock;
  for (steady_clock::time_point next_tick = steady_clock::now();;) {
    std::function<void()> task;
    bool ticks = false;
    {
      MutexLock lock(mu_);
      if (tasks_.empty() && !woken_ && !stopping_)
        changed_.WaitFor(mu_, next_tick - steady_clock::now());
      if (stopping_) return;
      ticks = std::exchange(woken_, false) || steady_clock::now() >= next_tick;
      if (!tasks_.empty()) {
        task = std::move(tasks_.front());
        tasks_.pop_front();
      }
    }
    if (task) task();
    if (!ticks) continue;
    next_tick = steady_clock::now() + std::chrono::milliseconds(period_ms);
    tick();
  }
}

}  // namespace kiwi
