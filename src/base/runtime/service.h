// A background thread, and its life cycle. See README.md.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <deque>
#include <functional>
#include <string>
#include <thread>
#include <utility>

#include "base/mutex.h"
#include "base/runtime/backoff.h"
#include "base/status.h"

namespace kiwi::runtime {

class Runtime;

// Set by the owner of a wait when it stops. A waiting thread notices that within 20 ms.
using StopFlag = std::atomic<bool>;

// The steps of a server's shutdown, in order.
enum class Phase : uint8_t {
  kBeforeDrain,  // New requests are refused, and running ones have yet to finish.
  kAfterDrain,   // Requests have finished or run out of time. Peers are still connected.
  kAfterClose,   // The Raft node is closed.
};

// Runs posted tasks in order along with a tick, or else a loop of its owner. State that only the
// service uses needs no lock. Declare the service after the fields that it uses, so that it stops
// before they are destroyed. Thread-safe.
class Service {
 public:
  static constexpr Duration kNever = std::chrono::years(1);
  static constexpr size_t kTasksMax = 4096;

  // Makes a service that the runtime stops in `phase`. The runtime must outlive it.
  Service(std::string name, Runtime* runtime, Phase phase, size_t tasks_max = kTasksMax);
  // Makes a service that only its owner stops, as in kiwi-ctl or below the Raft node.
  explicit Service(std::string name, size_t tasks_max = kTasksMax)
      : Service(std::move(name), nullptr, {}, tasks_max) {}
  ~Service();  // Calls Stop.

  // Starts the thread, which calls `tick` at once, every `period`, and after each Wake. Does
  // nothing if the service has been started or stopped. Fails as StartThread does.
  Status Start(Duration period = kNever, std::function<void()> tick = [] {}) KIWI_EXCLUDES(mu_);
  // Works like Start, but runs `loop`, which must return soon after Sleep returns false.
  Status StartLoop(std::function<void()> loop) KIWI_EXCLUDES(mu_);
  // Drops the queued tasks, and waits for the current one. Idempotent, but calls must not overlap.
  void Stop() KIWI_EXCLUDES(mu_);

  // Returns false if the queue is full or the service is stopping.
  bool Post(std::function<void()> task) KIWI_EXCLUDES(mu_);
  void Wake() { WakeAfter(Duration::zero()); }
  // Brings the next tick, or the end of the next Sleep, forward to at most `delay` from now.
  void WakeAfter(Duration delay) KIWI_EXCLUDES(mu_);
  // Only for the loop. Returns false once the service is stopping.
  bool Sleep(Duration duration) KIWI_EXCLUDES(mu_);

  // These two let the periodic work of an idle node sleep longer. Any thread may note activity,
  // which usually costs one load.
  void NoteActivity() {
    if (activity_.load(std::memory_order_relaxed) != Activity::kRecent &&
        activity_.exchange(Activity::kRecent) == Activity::kIdle)
      Wake();
  }
  // Only for the service's thread. Returns true if its calls have found no activity for a second.
  // The next NoteActivity then calls Wake.
  bool Idle();

  bool started() const { return started_; }
  bool stopping() const { return stopping_; }
  const StopFlag& stop_flag() const { return stopping_; }

 private:
  friend class Runtime;
  enum class Activity : uint8_t { kRecent, kSeen, kIdle };

  int64_t NowNs() const;
  Status Launch(std::function<void()> run) KIWI_REQUIRES(mu_);
  void Signal() KIWI_EXCLUDES(mu_);
  // Waits until a task is queued, a wake-up is due, or the service is stopping.
  void AwaitWork() KIWI_REQUIRES(mu_);
  // Runs the next task and the tick, as far as they are due. Returns false if neither was.
  bool RunDue() KIWI_EXCLUDES(mu_);

  const std::string name_;
  Runtime* const runtime_;
  const Phase phase_;
  const size_t tasks_max_;
  // These three fields are constant once started_ is set.
  Duration period_ = kNever;
  std::function<void()> tick_;
  std::thread thread_;
  std::atomic<Activity> activity_{Activity::kRecent};
  int64_t active_ns_ = 0;  // When Idle last found activity.

  Mutex mu_;
  CondVar changed_;
  std::deque<std::function<void()>> tasks_ KIWI_GUARDED_BY(mu_);
  int64_t wake_ns_ KIWI_GUARDED_BY(mu_) = INT64_MAX;
  bool busy_ KIWI_GUARDED_BY(mu_) = false;
  // These flags are set under mu_.
  std::atomic<bool> started_{false};
  StopFlag stopping_{false};
};

}  // namespace kiwi::runtime
