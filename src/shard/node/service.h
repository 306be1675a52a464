// The parts that the services of a shard have in common.
#pragma once

#include <cstdint>
#include <deque>
#include <functional>
#include <string>
#include <thread>

#include "base/clock.h"
#include "base/mutex.h"
#include "base/status.h"
#include "keyspace/keyspace.h"
#include "raft/node/node.h"
#include "shard/node/bus.h"
#include "shard/node/router.h"
#include "shard/node/store.h"
#include "shard/node/waiter.h"

namespace kiwi::shard {

// All of these outlive the services. The bus and the Raft node stop after the services, and may call back
// until then.
struct LocalShard {
  raft::Node* node = nullptr;
  keyspace::Keyspace* keyspace = nullptr;
  Clock* clock = nullptr;
  Store* store = nullptr;
  Bus* bus = nullptr;
  Router* router = nullptr;
  Waiter* waiter = nullptr;  // It is interrupted before the services stop.

  int64_t NowMs() const { return clock->MonotonicNs() / 1'000'000; }  // The time is monotonic.
};

inline keyspace::StripeSet StripeOfSlot(int slot) {
  keyspace::StripeSet stripe;
  stripe.AddSlot(static_cast<uint16_t>(slot));
  return stripe;
}

// Runs a service's tasks in order, and its periodic work. State that only they use needs no lock. The class
// is thread-safe.
class ServiceThread {
 public:
  static constexpr size_t kTasksMax = 4096;

  ~ServiceThread() { Stop(); }

  // Calls `tick` every `period_ms`, and soon after each Wake. Tasks that were posted earlier run now. After a
  // success, further calls do nothing. Start, started and Stop must not run at the same time.
  Status Start(const std::string& name, int64_t period_ms, std::function<void()> tick);
  bool started() const { return thread_.joinable(); }
  // Finishes the current task, and drops the others. It may be called repeatedly.
  void Stop();

  // Queues a task. Returns false if kTasksMax tasks are waiting, or after Stop.
  bool Post(std::function<void()> task);
  // Queues `work`, and passes its result to `reply`. Replies with kBusy if it cannot be queued.
  void Answer(const Bus::Reply& reply, std::function<Result<std::string>()> work);
  void Wake();
  bool stopping() const;

 private:
  void Run(int64_t period_ms, const std::function<void()>& tick);

  mutable Mutex mu_;
  CondVar changed_;
  std::deque<std::function<void()>> tasks_ KIWI_GUARDED_BY(mu_);
  bool woken_ KIWI_GUARDED_BY(mu_) = false;
  bool stopping_ KIWI_GUARDED_BY(mu_) = false;
  std::thread thread_;
};

}  // namespace kiwi::shard
