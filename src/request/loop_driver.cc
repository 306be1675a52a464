#include "request/loop_driver.h"

#include <cstdint>
#include <memory>

#include "base/clock.h"
#include "base/process.h"
#include "request/dispatcher.h"
#include "request/engine.h"
#include "request/thread_state.h"

namespace kiwi::request {
namespace {

// A loop polls its sockets again after this many tasks or this much time. One task may hold a
// thousand requests.
constexpr int kMaxTasksPerIteration = 256;
constexpr uint64_t kDrainNs = 2'000'000;
constexpr int64_t kBreakerMs = 100;

}  // namespace

LoopDriver::LoopDriver(Engine* engine, scheduler::PriorityChannel* channel,
                       Backpressure* backpressure, Breaker* breaker, pubsub::Pubsub* pubsub,
                       Clock* clock)
    : engine_(engine),
      channel_(channel),
      backpressure_(backpressure),
      breaker_(breaker),
      pubsub_(pubsub),
      clock_(clock) {}

void LoopDriver::SetUp(net::Loop& loop) {
  const auto state = std::make_shared<LoopState>(&loop, backpressure_, breaker_);
  loop.SetContext(state);
  loop.SetEndOfIteration([this, &loop] { return Drain(loop); });
  loop.AddTimer(1000, [this, raw = state.get()] { raw->Tick(clock_->MonotonicNs() / 1'000'000); });
  loop.AddTimer(1000, ReleaseThreadCache);
  loop.AddTimer(kBreakerMs,
                [this, raw = state.get()] { raw->watch().Sweep(clock_->MonotonicNs()); });
}

bool LoopDriver::Drain(net::Loop& loop) {
  scheduler::Task* task = nullptr;
  const uint64_t start = Ticks::Now();
  SetCurrentLoop(&loop, start);
  LoopState::Of(loop).upcoming_keys().Prefetch(engine_->keyspace());
  for (int i = 0; i < kMaxTasksPerIteration; ++i) {
    task = channel_->TryPopInline();
    if (task == nullptr) break;
    task->Run();
    if (Ticks::ToNs(start, Ticks::Now()) > kDrainNs) break;
  }
  engine_->node().Kick(MayBlock::kNo);
  connection::PushQueue::Wake();
  pubsub_->TellChanges();
  const bool work_left = channel_->total_depth() > channel_->worker_only_depth();
  // The loop is falling behind, so wake a worker to help.
  if (task != nullptr && work_left) channel_->WakeWorkers(1);
  return work_left;
}

ApplyDispatcher::ApplyDispatcher(raft::Node* node, net::LoopPool* loops,
                                 scheduler::PriorityChannel* channel)
    : node_(node),
      loops_(loops),
      inline_task_(channel, scheduler::Priority::kCritical, scheduler::Affinity::kAny,
                   [this](scheduler::UniqueTask& task) { Apply(task); }),
      worker_task_(channel, scheduler::Priority::kCritical, scheduler::Affinity::kWorkerOnly,
                   [this](scheduler::UniqueTask& task) { Apply(task); }) {}

void ApplyDispatcher::Schedule(bool fast) {
  if (fast) {
    if (inline_task_.Schedule()) loops_->WakeOne();
  } else {
    worker_task_.Schedule();
  }
}

void ApplyDispatcher::Apply(scheduler::UniqueTask& task) {
  task.Rearm();
  node_->ApplyCommitted(ThreadMayBlock());
}

}  // namespace kiwi::request
