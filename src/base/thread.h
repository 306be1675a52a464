// Thread helpers: StartThread, RunInParallel, the MayBlock flag, and ServiceThread for background
// work.
#pragma once

#include <pthread.h>

#include <atomic>
#include <chrono>
#include <cstddef>
#include <cstdint>
#include <deque>
#include <functional>
#include <string>
#include <system_error>
#include <thread>
#include <utility>

#include "base/function_ref.h"
#include "base/mutex.h"
#include "base/status.h"

namespace kiwi {

// Starts `run` on *thread. The name is truncated to the kernel's limit of 15 bytes. Returns
// kUnavailable instead of throwing if the system is out of threads or memory, since clients can
// cause that.
template <typename Run>
[[nodiscard]] Status StartThread(const std::string& name, std::thread* thread, Run run) {
  try {
    *thread = std::thread(std::move(run));
  } catch (const std::system_error& e) {
    return {StatusCode::kUnavailable,
            "cannot start the thread " + name + ": " + e.what() + " (see ulimit -u)"};
  }
  pthread_setname_np(thread->native_handle(), name.substr(0, 15).c_str());
  return {};
}

// Runs task(0) to task(count - 1) on up to `threads` threads, including the caller's, and on fewer
// if the system cannot start that many. Tasks begin in order. Returns the first error, after which
// no further task begins.
Status RunInParallel(const std::string& name, size_t threads, size_t count,
                     FunctionRef<Status(size_t)> task);

// Tells a function whether its thread may block on a contended lock, on the disk, or on long work.
// Net loops must not block, nor may a thread that holds stripe locks (see ThreadMayBlock).
//
// MayBlock describes the thread, not the work. Slow work is marked by scheduler::Affinity for a
// task, and by raft::Proposal::slow for a write.
enum class MayBlock : bool { kNo, kYes };

// A background thread with two modes: it either runs posted tasks in order, along with a periodic
// tick, or it runs a loop supplied by its owner. State that only this thread uses needs no lock.
// Thread-safe.
class ServiceThread {
 public:
  using Reply = std::function<void(Result<std::string>)>;

  // Pass this duration to Sleep to wait until Wake or Stop is called.
  static constexpr std::chrono::hours kUntilWoken{24};

  explicit ServiceThread(size_t tasks_max = 4096) : tasks_max_(tasks_max) {}
  ~ServiceThread() { Stop(); }

  // Starts the thread, which runs posted tasks and calls `tick` every `period_ms` and soon after
  // each Wake. Does nothing if the thread has been started. Start and Stop must not run at the same
  // time.
  Status Start(const std::string& name, int64_t period_ms, std::function<void()> tick);
  // Starts the thread without a periodic tick.
  Status Start(const std::string& name) {
    return Start(name, /*period_ms=*/3'600'000, [] {});
  }
  // Starts the thread with `loop` instead of tasks and ticks. `loop` must return soon after Sleep
  // returns false.
  Status StartLoop(const std::string& name, std::function<void()> loop);
  // Waits for the current task to finish, and drops the queued ones. Idempotent.
  void Stop();

  // Queues a task. Returns false if `tasks_max` tasks are already queued, or if Stop has been
  // called.
  bool Post(std::function<void()> task);
  // Wraps `answer` in an asynchronous request handler, which any thread may call. The handler posts
  // a task that passes the result of `answer` to the Reply, or replies with kBusy if Post fails.
  std::function<void(std::string, Reply)> Handler(
      std::function<Result<std::string>(const std::string&)> answer);
  void Wake();
  // Called from the `loop` passed to StartLoop. Sleeps until `duration` has passed, or until Wake
  // or Stop is called. Returns false once Stop has been called.
  bool Sleep(std::chrono::nanoseconds duration);
  bool stopping() const { return stopping_; }
  // Exposes the flag behind stopping(), so that long-running calls can poll it.
  const std::atomic<bool>& stop_flag() const { return stopping_; }

 private:
  void Run(int64_t period_ms, const std::function<void()>& tick);

  const size_t tasks_max_;
  Mutex mu_;
  CondVar changed_;
  std::deque<std::function<void()>> tasks_ KIWI_GUARDED_BY(mu_);
  bool woken_ KIWI_GUARDED_BY(mu_) = false;
  std::atomic<bool> stopping_{false};  // Set under mu_.
  std::thread thread_;
};

}  // namespace kiwi
