#include "base/scheduler/worker_pool.h"

#include <algorithm>
#include <list>
#include <thread>

#include "base/check.h"
#include "base/clock.h"
#include "base/log.h"
#include "base/mutex.h"
#include "base/process.h"
#include "base/thread.h"

namespace kiwi::scheduler {
namespace {

// An idle worker checks for work this often, as a safety net for lost wake-ups.
constexpr int kIdlePollMs = 2000;
constexpr uint64_t kThreadCacheNs = 1'000'000'000;

// Written only by its own thread, and read by any. Aligned to avoid false sharing.
struct alignas(64) Worker {
  std::atomic<bool> busy{false};
  std::atomic<uint64_t> tasks{0};
  int64_t started_ns = 0;
  bool finished = false;  // Guarded by the pool's mutex.
  std::thread thread;
};

void RunTask(Worker* self, PriorityChannel* channel, const PriorityChannel::Claimed& claimed) {
  self->busy.store(true, std::memory_order_relaxed);
  channel->Run(claimed);
  self->busy.store(false, std::memory_order_relaxed);
  self->tasks.store(self->tasks.load(std::memory_order_relaxed) + 1, std::memory_order_relaxed);
}

}  // namespace

struct WorkerPool::Impl {
  Impl(PriorityChannel* c, std::string n) : channel(c), name(std::move(n)) {}

  void Work(Worker* self);
  bool ShouldLeave(Worker* self);
  Status StartWorker() KIWI_REQUIRES(mu);
  bool AddSubstitute();
  void DropSubstitute();
  void Reap();
  void WorkInReserve(Worker* self);
  bool ReserveShouldLeave(Worker* self);
  void StartReserve() KIWI_REQUIRES(resize_mu);
  void JoinReserve() KIWI_REQUIRES(resize_mu);

  // Per-thread state. `current` is the thread's pool, or null if the thread is not a worker.
  static inline thread_local Impl* current = nullptr;
  static inline thread_local bool has_substitute = false;

  PriorityChannel* const channel;
  const std::string name;
  std::atomic<int> wanted{0};
  // Extra threads, beyond `wanted`, that stand in for workers in a LongWait. Written under `mu`.
  std::atomic<int> substitutes{0};
  std::atomic<int> substitutes_max{LongWait::kSubstitutesMax};
  std::atomic<int> alive{0};
  std::atomic<bool> stopped{false};

  Mutex resize_mu;  // Serializes Resize and Stop. Must be acquired before `mu`.

  mutable Mutex mu;
  CondVar left;
  std::list<Worker> workers KIWI_GUARDED_BY(mu);  // Includes exited workers until they are joined.
  uint64_t started_count KIWI_GUARDED_BY(mu) = 0;
  uint64_t exited_tasks KIWI_GUARDED_BY(mu) = 0;  // tasks run by workers that have exited
  int64_t gone_ns KIWI_GUARDED_BY(mu) = 0;

  std::atomic<bool> reserve_wanted{false};
  std::unique_ptr<Worker> reserve KIWI_GUARDED_BY(mu);
  uint64_t gone_reserve_tasks KIWI_GUARDED_BY(mu) = 0;
};

void WorkerPool::Impl::Work(Worker* self) {
  current = this;
  uint64_t released = Ticks::Now();
  while (!ShouldLeave(self)) {
    const PriorityChannel::Claimed claimed = channel->Claim();
    if (claimed.task == nullptr) {
      if (const uint64_t now = Ticks::Now(); Ticks::ToNs(released, now) > kThreadCacheNs) {
        released = now;
        ReleaseThreadCache();
      }
      channel->WaitForWork(kIdlePollMs);
      continue;
    }
    RunTask(self, channel, claimed);
  }
  // This thread may have consumed a wake-up that was meant for a task, so pass it on.
  channel->WakeWorkers(1);
}

void WorkerPool::Impl::WorkInReserve(Worker* self) {
  current = this;
  while (!ReserveShouldLeave(self)) {
    const PriorityChannel::Claimed claimed = channel->Claim(PriorityChannel::kUrgent);
    if (claimed.task == nullptr) {
      channel->WaitForUrgentWork(kIdlePollMs);
      continue;
    }
    RunTask(self, channel, claimed);
  }
}

bool WorkerPool::Impl::ReserveShouldLeave(Worker* self) {
  if (reserve_wanted.load(std::memory_order_relaxed)) [[likely]] {
    return false;
  }
  MutexLock lock(mu);
  if (reserve_wanted) return false;
  const uint64_t tasks = self->tasks.load(std::memory_order_relaxed);
  gone_ns += SystemClock().MonotonicNs() - self->started_ns;
  exited_tasks += tasks;
  gone_reserve_tasks += tasks;
  self->finished = true;
  return true;
}

bool WorkerPool::Impl::ShouldLeave(Worker* self) {
  if (alive.load(std::memory_order_relaxed) <= wanted.load(std::memory_order_relaxed)) [[likely]] {
    return false;
  }
  MutexLock lock(mu);
  if (alive <= wanted + substitutes) return false;
  alive.fetch_sub(1);
  gone_ns += SystemClock().MonotonicNs() - self->started_ns;
  exited_tasks += self->tasks.load(std::memory_order_relaxed);
  self->finished = true;
  left.NotifyAll();
  return true;
}

Status WorkerPool::Impl::StartWorker() {
  Worker& worker = workers.emplace_back();
  worker.started_ns = SystemClock().MonotonicNs();
  Status started = StartThread(name + "-" + std::to_string(started_count), &worker.thread,
                               [this, &worker] { Work(&worker); });
  if (!started.ok()) {
    workers.pop_back();
    return started;
  }
  ++started_count;
  alive.fetch_add(1);
  return {};
}

bool WorkerPool::Impl::AddSubstitute() {
  Reap();
  MutexLock lock(mu);
  if (stopped || substitutes >= substitutes_max) return false;
  // Start a new thread, unless a surplus one has not exited yet and can serve as the substitute.
  if (alive <= wanted + substitutes && !StartWorker().ok()) return false;
  ++substitutes;
  return true;
}

// Only decrements the substitute count. One thread is then surplus, and exits at its next call to
// ShouldLeave.
void WorkerPool::Impl::DropSubstitute() {
  MutexLock lock(mu);
  --substitutes;
  if (stopped) channel->WakeWorkers(1);  // Stop waits for the surplus thread.
}

WorkerPool::LongWait::LongWait() {
  if (Impl::current == nullptr || Impl::has_substitute) return;
  added_ = Impl::has_substitute = Impl::current->AddSubstitute();
  if (added_) Impl::current->channel->BeginLongWait();
}

WorkerPool::LongWait::~LongWait() {
  if (!added_) return;
  Impl::has_substitute = false;
  Impl::current->channel->EndLongWait();
  Impl::current->DropSubstitute();
}

void WorkerPool::AwaitDisk(FunctionRef<void()> read) {
  if (Impl::current == nullptr) return read();
  Impl::current->channel->BeginLongWait();
  read();
  Impl::current->channel->EndLongWait();
}

// Joins the threads that have exited.
void WorkerPool::Impl::Reap() {
  std::list<Worker> gone;
  {
    MutexLock lock(mu);
    for (auto it = workers.begin(); it != workers.end();) {
      const auto next = std::next(it);
      if (it->finished) gone.splice(gone.end(), workers, it);
      it = next;
    }
  }
  for (Worker& w : gone) w.thread.join();
}

WorkerPool::WorkerPool(PriorityChannel* channel, std::string name)
    : impl_(std::make_unique<Impl>(channel, std::move(name))) {}

WorkerPool::~WorkerPool() { Stop(); }

void WorkerPool::Resize(int threads) {
  KIWI_CHECK(threads >= 0, "a pool's size is not negative");
  MutexLock one_at_a_time(impl_->resize_mu);
  if (impl_->stopped) return;
  impl_->Reap();
  const int before = impl_->alive;
  impl_->wanted = threads;
  if (threads < before) impl_->channel->WakeWorkers(before - threads);
  MutexLock lock(impl_->mu);
  while (impl_->alive < threads + impl_->substitutes) {
    if (const Status started = impl_->StartWorker(); !started.ok()) {
      impl_->wanted = std::max(0, impl_->alive - impl_->substitutes);
      KIWI_LOG(kError,
               "cannot start a worker thread, the pool stays smaller pool={} wanted={} threads={} "
               "error=\"{}\"",
               impl_->name, threads, impl_->alive.load(), started.message());
      return;
    }
  }
}

void WorkerPool::SetReserve(bool on) {
  MutexLock one_at_a_time(impl_->resize_mu);
  if (on && impl_->stopped) return;
  {
    MutexLock lock(impl_->mu);
    impl_->reserve_wanted = on;
    if (on && impl_->reserve != nullptr && !impl_->reserve->finished) return;
  }
  if (on) {
    impl_->StartReserve();
  } else {
    impl_->channel->WakeReserve();
  }
}

void WorkerPool::Impl::StartReserve() {
  JoinReserve();
  auto starting = std::make_unique<Worker>();
  starting->started_ns = SystemClock().MonotonicNs();
  const Status started = StartThread(name + "-r", &starting->thread,
                                     [this, self = starting.get()] { WorkInReserve(self); });
  if (!started.ok()) {
    reserve_wanted = false;
    KIWI_LOG(kError, "cannot start the reserve thread of a pool pool={} error=\"{}\"", name,
             started.message());
    return;
  }
  MutexLock lock(mu);
  reserve = std::move(starting);
}

// Joins a reserve worker that has exited or is about to. Must not run on that worker.
void WorkerPool::Impl::JoinReserve() {
  std::unique_ptr<Worker> ended;
  {
    MutexLock lock(mu);
    ended.swap(reserve);
  }
  if (ended != nullptr) ended->thread.join();
}

void WorkerPool::Stop() {
  MutexLock one_at_a_time(impl_->resize_mu);
  impl_->stopped = true;
  impl_->wanted = 0;
  impl_->channel->WakeWorkers(impl_->alive);
  {
    MutexLock lock(impl_->mu);
    while (impl_->alive > 0) impl_->left.Wait(impl_->mu);
  }
  impl_->reserve_wanted = false;
  impl_->channel->WakeReserve();
  impl_->JoinReserve();
  impl_->Reap();
}

void WorkerPool::SetSubstitutesMax(int substitutes) { impl_->substitutes_max = substitutes; }

int WorkerPool::size() const { return impl_->wanted; }
int WorkerPool::alive() const { return impl_->alive; }
int WorkerPool::busy() const { return stats().busy; }
uint64_t WorkerPool::tasks_run() const { return stats().tasks_run; }

WorkerPoolStats WorkerPool::stats() const {
  WorkerPoolStats s;
  s.wanted = impl_->wanted;
  s.alive = impl_->alive;
  const int64_t now = SystemClock().MonotonicNs();
  MutexLock lock(impl_->mu);
  s.tasks_run = impl_->exited_tasks;
  s.alive_thread_ns = impl_->gone_ns;
  for (const Worker& w : impl_->workers) {
    if (w.finished) continue;
    s.tasks_run += w.tasks.load(std::memory_order_relaxed);
    s.alive_thread_ns += now - w.started_ns;
    s.busy += w.busy.load(std::memory_order_relaxed) ? 1 : 0;
  }
  s.reserve_tasks = impl_->gone_reserve_tasks;
  if (const Worker* reserve = impl_->reserve.get(); reserve != nullptr && !reserve->finished) {
    const uint64_t tasks = reserve->tasks.load(std::memory_order_relaxed);
    s.tasks_run += tasks;
    s.reserve_tasks += tasks;
    s.alive_thread_ns += now - reserve->started_ns;
    s.busy += reserve->busy.load(std::memory_order_relaxed) ? 1 : 0;
  }
  return s;
}

}  // namespace kiwi::scheduler
