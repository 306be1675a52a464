// Runs the request path on the net loops, and chooses the thread that applies committed entries.
#pragma once

#include <memory>

#include "base/clock.h"
#include "base/mutex.h"
#include "base/scheduler/priority_channel.h"
#include "base/scheduler/unique_task.h"
#include "clients/pubsub/pubsub.h"
#include "net/loop.h"
#include "net/loop_pool.h"
#include "request/batch/breaker.h"
#include "request/batch/dispatcher.h"

namespace kiwi::raft {
class Node;
}

namespace kiwi::engine {
class Engine;
}

namespace kiwi::request {

// Gives each net loop its state and timers, and executes queued tasks inline on it. Thread-safe.
class LoopDriver {
 public:
  // The collaborators must outlive all calls to this object.
  LoopDriver(engine::Engine* engine, const Dispatcher* dispatcher, Backpressure* backpressure,
             Breaker* breaker, pubsub::Pubsub* pubsub, Clock* clock);

  // Prepares a new loop. Call it before the loop's thread starts.
  void SetUp(net::Loop& loop);
  // Returns the channel of the first loop, which is never removed. It takes the server's own tasks.
  scheduler::PriorityChannel& first_channel() { return *first_channel_; }
  // Applies to existing loops and to later ones.
  void SetScheduling(const scheduler::SchedulingPolicy& policy, const net::LoopPool& loops)
      KIWI_EXCLUDES(mu_);

 private:
  // Gives one priority a turn at the end of an iteration, before the loop writes any output.
  // Returns true if work is left.
  bool RunTurn(net::Loop& loop);

  engine::Engine* const engine_;
  const Dispatcher* const dispatcher_;
  Backpressure* const backpressure_;
  Breaker* const breaker_;
  pubsub::Pubsub* const pubsub_;
  Clock* const clock_;
  const std::shared_ptr<scheduler::PriorityChannel> first_channel_ =
      std::make_shared<scheduler::PriorityChannel>();
  Mutex mu_;
  bool has_first_ KIWI_GUARDED_BY(mu_) = false;
  scheduler::SchedulingPolicy policy_ KIWI_GUARDED_BY(mu_);
};

// Decides whether a net loop or a worker applies committed entries. Thread-safe.
class ApplyDispatcher {
 public:
  // The collaborators must outlive all calls to this object.
  ApplyDispatcher(raft::Node* node, net::LoopPool* loops, scheduler::PriorityChannel* first_loop,
                  scheduler::PriorityChannel* workers);

  // Queues an apply task. If `fast` is set, the first net loop runs it, and otherwise a worker.
  void Schedule(bool fast);

 private:
  void Apply(scheduler::UniqueTask& task);

  raft::Node* const node_;
  net::LoopPool* const loops_;
  scheduler::UniqueTask inline_task_;
  scheduler::UniqueTask worker_task_;
};

}  // namespace kiwi::request
