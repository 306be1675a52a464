#include "base/runtime/runtime.h"

#include <algorithm>
#include <thread>

#include "base/check.h"
#include "base/clock.h"
#include "base/scheduler/worker_pool.h"

namespace kiwi::runtime {
namespace {

// A wait is cut into slices, between which it checks the stop flag and applies entries.
constexpr Duration kFirstSlice = 1ms;
constexpr Duration kLongestSlice = 20ms;
// A substitute costs a thread, so a wait for an ordinary commit gets none.
constexpr Duration kSubstituteAfter = 5ms;

}  // namespace

// --- Deadline ---

// Counting instead of reading a clock keeps a pause finite where a test's clock stands still.
bool Deadline::SleepOff(Duration* pause, Duration limit) const {
  const Duration part = std::min(*pause, limit);
  std::this_thread::sleep_for(part);
  *pause -= runtime_->simulated() ? Runtime::kStep : part;
  return *pause <= Duration::zero();
}

Duration Deadline::left() const {
  if (!at_ns_) return Duration::max();
  return Duration(std::max<int64_t>(0, *at_ns_ - runtime_->NowNs()));
}

bool Deadline::Pause(Duration pause) const {
  if (expired()) return false;
  Block([&](Duration limit) { return SleepOff(&pause, limit); });
  return !stopped();
}

bool Deadline::Poll(FunctionRef<bool()> done, Backoff pauses) const {
  if (done()) return true;
  Duration pause = pauses.Next();
  const bool in_time = Block([&](Duration limit) {
    if (!SleepOff(&pause, limit)) return false;
    pause = pauses.Next();
    return done();
  });
  // The deadline may have cut a pause short, or passed while the awaited entry was applied.
  return in_time || (!stopped() && done());
}

bool Deadline::Block(FunctionRef<bool(Duration)> wait_for) const {
  KIWI_DCHECK(runtime_->thread_may_block_() == MayBlock::kYes,
              "neither a net loop nor a thread that holds stripes may wait");
  if (runtime_->simulated()) {
    for (; !expired(); runtime_->step_()) {
      if (wait_for(Duration::zero())) return true;
    }
    return wait_for(Duration::zero());
  }
  const UntimedWait waiting;
  const std::function<bool()>& apply = runtime_->apply_;
  const bool sliced = apply || stop_ != nullptr;
  const Backoff first_slices = sliced ? Backoff(kFirstSlice, kLongestSlice) : Backoff(1h, 1h);
  Backoff slices = first_slices;
  const int64_t begin_ns = SystemClock().MonotonicNs();
  std::optional<scheduler::WorkerPool::LongWait> substitute;
  while (!wait_for(std::min(slices.Next(), left()))) {
    if (expired()) return false;
    if (!apply) continue;
    if (!substitute && SystemClock().MonotonicNs() - begin_ns >= kSubstituteAfter.count())
      substitute.emplace();
    // Even with a substitute, every other worker may be blocked on a lock that this thread holds.
    if (apply()) slices = first_slices;
  }
  return true;
}

// --- Runtime ---

Timer Runtime::At(int64_t at_ns, std::function<void()> callback) {
  Timer timer;
  {
    MutexLock lock(mu_);
    timer = {at_ns, ++last_timer_};
    timers_.emplace(timer, std::move(callback));
  }
  timer_thread_.WakeAfter(Duration(at_ns - NowNs()));
  return timer;
}

void Runtime::Cancel(Timer timer) {
  // The callback's captures are destroyed after the lock is released.
  decltype(timers_)::node_type cancelled;
  MutexLock lock(mu_);
  cancelled = timers_.extract(timer);
}

void Runtime::RunTimers() {
  while (!timer_thread_.stopping()) {
    decltype(timers_)::node_type due;
    {
      MutexLock lock(mu_);
      if (timers_.empty()) return;
      const Duration left(timers_.begin()->first.at_ns - NowNs());
      if (left > Duration::zero()) return timer_thread_.WakeAfter(left);
      due = timers_.extract(timers_.begin());
    }
    due.mapped()();
  }
}

void Runtime::Add(Service* service) {
  MutexLock lock(mu_);
  services_.push_back(service);
}

void Runtime::Remove(Service* service) {
  MutexLock lock(mu_);
  std::erase(services_, service);
}

std::vector<Service*> Runtime::services() {
  MutexLock lock(mu_);
  return services_;
}

void Runtime::OnStop(Phase phase, std::function<void()> hook) {
  MutexLock lock(mu_);
  hooks_[phase].push_back(std::move(hook));
}

void Runtime::Stop(Phase phase) {
  stopping_ = true;
  std::vector<Service*> ending = services();
  std::erase_if(ending, [phase](const Service* service) { return service->phase_ != phase; });
  for (Service* const service : ending) service->Signal();
  std::vector<std::function<void()>> hooks;
  {
    MutexLock lock(mu_);
    hooks.swap(hooks_[phase]);
  }
  for (const std::function<void()>& hook : hooks) hook();
  for (Service* const service : ending) service->Stop();
}

bool Runtime::RunDue() {
  bool any = false;
  for (Service* const service : services()) any |= service->RunDue();
  return any;
}

const Runtime& System() {
  static const Runtime* const kSystem = new Runtime(&SystemClock());
  return *kSystem;
}

}  // namespace kiwi::runtime
