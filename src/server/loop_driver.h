// Gives each net loop its state and timers, and executes queued tasks inline on it.
#pragma once

#include "base/clock.h"
#include "net/loop.h"
#include "pubsub/pubsub.h"
#include "request/breaker.h"
#include "request/dispatcher.h"
#include "request/engine.h"
#include "runtime/priority_channel.h"

namespace kiwi::server {

// The class is thread-safe.
class LoopDriver {
 public:
  // The collaborators must outlive every call.
  LoopDriver(request::Engine* engine, runtime::PriorityChannel* channel,
             request::Backpressure* backpressure, request::Breaker* breaker, pubsub::Pubsub* pubsub,
             Clock* clock);

  // Prepares a new loop. Call it before the loop's thread starts.
  void SetUp(net::Loop& loop);

 private:
  // Executes queued requests and applies at the end of an iteration, before the loop writes any
  // output. Returns true if work is left.
  bool Drain(net::Loop& loop);

  request::Engine* const engine_;
  runtime::PriorityChannel* const channel_;
  request::Backpressure* const backpressure_;
  request::Breaker* const breaker_;
  pubsub::Pubsub* const pubsub_;
  Clock* const clock_;
};

}  // namespace kiwi::server
