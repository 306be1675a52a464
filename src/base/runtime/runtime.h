// A node's deadlines, timers and services. Every wait of a thread, other than for a lock, goes
// through a Deadline. See README.md.
#pragma once

#include <atomic>
#include <chrono>
#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "base/function_ref.h"
#include "base/mutex.h"
#include "base/runtime/backoff.h"
#include "base/runtime/service.h"
#include "base/thread.h"

namespace kiwi::runtime {

// The end of a wait: a time, its owner's stop flag, or both. Immutable and cheap to copy. The
// runtime and the flag must outlive it.
class Deadline {
 public:
  bool stopped() const { return stop_ != nullptr && *stop_; }
  // Returns true once the time is up or the owner has stopped.
  bool expired() const { return stopped() || left() == Duration::zero(); }
  // Returns the time until the deadline, which is never negative.
  Duration left() const;

  // Pauses before another attempt, but not beyond the deadline. Returns false if no attempt is
  // left, because the deadline had already expired or the owner has stopped.
  bool Pause(Duration pause) const;
  // Calls `done` at once and after each pause. Returns false if the deadline expires first.
  bool Poll(FunctionRef<bool()> done, Backoff pauses = {1ms, 1ms}) const;
  // Calls `wait_for` until it returns true. It must block no longer than its argument, as a wait on
  // a condition variable does. Returns false if the deadline expires first.
  bool Block(FunctionRef<bool(Duration)> wait_for) const;

 private:
  friend class Runtime;
  Deadline(const Runtime* runtime, std::optional<int64_t> at_ns, const StopFlag* stop)
      : runtime_(runtime), at_ns_(at_ns), stop_(stop) {}

  // Sleeps for at most `limit` of *pause, and returns true once none of it is left.
  bool SleepOff(Duration* pause, Duration limit) const;

  const Runtime* runtime_;
  std::optional<int64_t> at_ns_;  // By the runtime's monotonic clock.
  const StopFlag* stop_;
};

// Names a timer for Runtime::Cancel. The default value names none.
struct Timer {
  int64_t at_ns = 0;
  uint64_t number = 0;

  auto operator<=>(const Timer&) const = default;
};

// The deadlines, the timer queue and the services of one node (raft::Node::runtime). Code without a
// node gets its deadlines from System. Thread-safe, except where noted.
class Runtime {
 public:
  // The time by which a simulation advances the clock in one step.
  static constexpr Duration kStep = 1ms;

  // `apply` applies the node's committed entries for a bounded time, and returns true if it made
  // progress. It is empty without a node. The clock must outlive the runtime.
  explicit Runtime(Clock* clock, std::function<bool()> apply = nullptr)
      : clock_(clock), apply_(std::move(apply)) {}

  // Lets debug builds assert that a waiting thread may block. Call this before the first wait.
  void SetThreadCheck(MayBlock (*thread_may_block)()) { thread_may_block_ = thread_may_block; }
  int64_t NowNs() const { return clock_->MonotonicNs(); }

  // --- deadlines ---
  Deadline After(Duration timeout, const StopFlag* stop = nullptr) const {
    return {this, NowNs() + timeout.count(), stop};
  }
  Deadline Never(const StopFlag* stop = nullptr) const { return {this, std::nullopt, stop}; }

  // --- timers ---
  // Starts the thread that runs the timers until Phase::kAfterClose.
  Status StartTimers() {
    return timer_thread_.Start(Service::kNever, [this] { RunTimers(); });
  }
  // Calls `callback` once NowNs has reached `at_ns`. Callbacks run in order of their times, and
  // must not block. The caller may hold locks that the callback takes.
  Timer At(int64_t at_ns, std::function<void()> callback) KIWI_EXCLUDES(mu_);
  Timer In(Duration delay, std::function<void()> callback) {
    return At(NowNs() + delay.count(), std::move(callback));
  }
  // Does not wait for a callback that has begun, so that must check whether it is still wanted.
  void Cancel(Timer timer) KIWI_EXCLUDES(mu_);

  // --- shutdown ---
  // Adds a step to `phase`, such as ending the waits that a class holds. Whatever `hook` uses must
  // exist when that phase is stopped.
  void OnStop(Phase phase, std::function<void()> hook) KIWI_EXCLUDES(mu_);
  // Signals all services of `phase`, runs its hooks in order, and then joins the services. Call
  // this from one thread, for each phase in order.
  void Stop(Phase phase) KIWI_EXCLUDES(mu_);
  // Set when the first phase begins. Pass it to the deadline of a wait that must not delay that.
  const StopFlag* stopping() const { return &stopping_; }

  // --- simulation ---
  // Lets one thread of a test run all timers and all services without a loop. Instead of blocking,
  // a wait then calls `step`, which must advance the clock by kStep and call RunDue. Call this
  // before any service starts.
  void Simulate(std::function<void()> step) { step_ = std::move(step); }
  bool simulated() const { return step_ != nullptr; }
  // Gives each service that is due a turn, unless it is waiting. Returns false if none was.
  bool RunDue() KIWI_EXCLUDES(mu_);

 private:
  friend class Deadline;
  friend class Service;

  void Add(Service* service) KIWI_EXCLUDES(mu_);
  void Remove(Service* service) KIWI_EXCLUDES(mu_);
  std::vector<Service*> services() KIWI_EXCLUDES(mu_);
  void RunTimers() KIWI_EXCLUDES(mu_);

  Clock* const clock_;
  const std::function<bool()> apply_;
  MayBlock (*thread_may_block_)() = [] { return MayBlock::kYes; };
  std::function<void()> step_;
  StopFlag stopping_{false};

  Mutex mu_;
  std::vector<Service*> services_ KIWI_GUARDED_BY(mu_);
  std::map<Phase, std::vector<std::function<void()>>> hooks_ KIWI_GUARDED_BY(mu_);
  std::map<Timer, std::function<void()>> timers_ KIWI_GUARDED_BY(mu_);
  uint64_t last_timer_ KIWI_GUARDED_BY(mu_) = 0;
  Service timer_thread_{"kiwi-timer", this, Phase::kAfterClose};
};

// Returns the runtime of the system's clock, whose waits only block. It serves kiwi-ctl, and the
// code that the applier itself depends on. Never destroyed.
const Runtime& System();

// Blocks the calling thread for this long.
inline void Pause(Duration pause) { System().Never().Pause(pause); }

}  // namespace kiwi::runtime
