// Runs the request path on the net loops, and chooses the thread that applies committed entries.
#pragma once

#include "base/clock.h"
#include "base/scheduler/priority_channel.h"
#include "base/scheduler/unique_task.h"
#include "clients/pubsub/pubsub.h"
#include "net/loop.h"
#include "net/loop_pool.h"
#include "request/breaker.h"
#include "request/dispatcher.h"

namespace kiwi::raft {
class Node;
}

namespace kiwi::request {

class Engine;

// Gives each net loop its state and timers, and executes queued tasks inline on it. Thread-safe.
class LoopDriver {
 public:
  // The collaborators must outlive all calls to this object.
  LoopDriver(Engine* engine, scheduler::PriorityChannel* channel, Backpressure* backpressure,
             Breaker* breaker, pubsub::Pubsub* pubsub, Clock* clock);

  // Prepares a new loop. Call it before the loop's thread starts.
  void SetUp(net::Loop& loop);

 private:
  // Executes queued requests and apply tasks at the end of an iteration, before the loop writes any
  // output. Returns true if work is left.
  bool Drain(net::Loop& loop);

  Engine* const engine_;
  scheduler::PriorityChannel* const channel_;
  Backpressure* const backpressure_;
  Breaker* const breaker_;
  pubsub::Pubsub* const pubsub_;
  Clock* const clock_;
};

// Decides whether a net loop or a worker applies committed entries. Thread-safe.
class ApplyDispatcher {
 public:
  // The collaborators must outlive all calls to this object.
  ApplyDispatcher(raft::Node* node, net::LoopPool* loops, scheduler::PriorityChannel* channel);

  // Queues an apply task. If `fast` is set, a net loop may run the task; otherwise only a worker
  // may.
  void Schedule(bool fast);

 private:
  void Apply(scheduler::UniqueTask& task);

  raft::Node* const node_;
  net::LoopPool* const loops_;
  scheduler::UniqueTask inline_task_;
  scheduler::UniqueTask worker_task_;
};

}  // namespace kiwi::request
