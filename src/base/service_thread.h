// Runs a service's tasks in order, and its periodic work. State that only they use needs no lock. The class
// is thread-safe.
#pragma once

#include <cstddef>
#include <cstdint>
#include <deque>
#include <functional>
#include <string>
#include <thread>

#include "base/mutex.h"
#include "base/status.h"

namespace kiwi {

class ServiceThread {
 public:
  using Reply = std::function<void(Result<std::string>)>;

  explicit ServiceThread(size_t tasks_max = 4096) : tasks_max_(tasks_max) {}
  ~ServiceThread() { Stop(); }

  // Calls `tick` every `period_ms`, and soon after each Wake. Tasks that were posted earlier run now. After a
  // success, further calls do nothing. Start and Stop must not run at the same time.
  Status Start(const std::string& name, int64_t period_ms, std::function<void()> tick);
  // Starts without periodic work.
  Status Start(const std::string& name) {
    return Start(name, /*period_ms=*/3'600'000, [] {});
  }
  // Finishes the current task, and drops the others. It may be called repeatedly.
  void Stop();

  // Queues a task. Returns false if `tasks_max` tasks are waiting, or after Stop.
  bool Post(std::function<void()> task);
  // Returns a handler that queues each request for `answer`. It replies with kBusy if it cannot.
  std::function<void(std::string, Reply)> Handler(
      std::function<Result<std::string>(const std::string&)> answer);
  void Wake();
  bool stopping() const;

 private:
  void Run(int64_t period_ms, const std::function<void()>& tick);

  const size_t tasks_max_;
  mutable Mutex mu_;
  CondVar changed_;
  std::deque<std::function<void()>> tasks_ KIWI_GUARDED_BY(mu_);
  bool woken_ KIWI_GUARDED_BY(mu_) = false;
  bool stopping_ KIWI_GUARDED_BY(mu_) = false;
  std::thread thread_;
};

}  // namespace kiwi
