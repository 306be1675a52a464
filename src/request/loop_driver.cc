#include "request/loop_driver.h"

#include <cstdint>
#include <memory>
#include <utility>

#include "base/clock.h"
#include "base/process.h"
#include "engine/engine.h"
#include "engine/thread_state.h"
#include "keyspace/spare_blocks.h"
#include "request/batch/dispatcher.h"

namespace kiwi::request {

using scheduler::Priority;

namespace {

// The turn of a priority that is not sliced still ends, so that its first replies are sent.
constexpr int64_t kWholeTurnNs = 4 * scheduler::kSliceNs;
constexpr int64_t kBreakerMs = 100;

}  // namespace

LoopDriver::LoopDriver(engine::Engine* engine, const Dispatcher* dispatcher,
                       Backpressure* backpressure, Breaker* breaker, pubsub::Pubsub* pubsub,
                       Clock* clock)
    : engine_(engine),
      dispatcher_(dispatcher),
      backpressure_(backpressure),
      breaker_(breaker),
      pubsub_(pubsub),
      clock_(clock) {}

void LoopDriver::SetUp(net::Loop& loop) {
  MutexLock lock(mu_);
  const auto state = std::make_shared<LoopState>(
      &loop,
      std::exchange(has_first_, true) ? std::make_shared<scheduler::PriorityChannel>()
                                      : first_channel_,
      backpressure_, breaker_);
  state->picker().SetPolicy(policy_);
  loop.SetContext(state);
  loop.SetEndOfIteration([this, &loop] { return RunTurn(loop); });
  loop.AddTimer(1000, [this, raw = state.get()] { raw->Tick(clock_->MonotonicNs() / 1'000'000); });
  loop.AddTimer(1000, [] {
    keyspace::ResetSpareBlocks(keyspace::kSpareBlockBytesMax);
    ReleaseThreadCache();
  });
  loop.AddTimer(kBreakerMs, [this, raw = state.get()] {
    raw->watch().Sweep(clock_->MonotonicNs());
    raw->loop().SetRefused(breaker_->not_closed());
  });
}

void LoopDriver::SetScheduling(const scheduler::SchedulingPolicy& policy,
                               const net::LoopPool& loops) {
  {
    MutexLock lock(mu_);
    policy_ = policy;
  }
  loops.ForEachLoop([&policy](net::Loop& loop) {
    loop.PostFunction([&loop, policy] { LoopState::Of(loop).picker().SetPolicy(policy); });
  });
}

// A turn serves one priority, so that its replies are sent and the sockets are polled before a
// lower one gets the loop. It alternates between that priority's queued batches and its unread
// sockets.
bool LoopDriver::RunTurn(net::Loop& loop) {
  LoopState& state = LoopState::Of(loop);
  scheduler::PriorityChannel& channel = state.channel();
  const uint64_t start = Ticks::Now();
  engine::SetCurrentLoop(&loop, start);
  const Priority sliced_from = dispatcher_->sliced_from(loop.woke_ns());
  if (loop.woke_ns() != 0) loop.SliceFrom(sliced_from);
  state.upcoming_keys().Prefetch(engine_->keyspace());
  if (scheduler::Task* const task = channel.TryPop(Priority::kCritical)) {
    state.DeferReturnsDuring([task] { task->Run(); });
    loop.FlushOutput();  // The replies to applied writes must not wait for a lower priority's turn.
  }

  const auto waiting = [&] { return channel.waiting() | loop.waiting_priorities(); };
  if (const scheduler::PrioritySet clients = waiting() & ~SetOf(Priority::kCritical);
      clients != 0) {
    const scheduler::Picker::Turn turn = state.picker().Pick(clients);
    const int64_t limit_ns =
        turn.promoted || turn.priority >= sliced_from ? scheduler::kSliceNs : kWholeTurnNs;
    const bool has_sockets = (loop.waiting_priorities() & SetOf(turn.priority)) != 0;
    const uint64_t begin = Ticks::Now();
    int64_t spent_ns = 0;
    for (bool any = true; any && spent_ns < limit_ns;) {
      any = has_sockets && loop.ReadNext(turn.priority);
      if (scheduler::Task* const task = channel.TryPop(turn.priority)) {
        task->Run();
        any = true;
      }
      if (any) spent_ns = static_cast<int64_t>(Ticks::ToNs(begin, Ticks::Now()));
    }
    state.picker().Charge(turn, spent_ns, clients);
  }
  state.DeferReturnsDuring([this] { engine_->node().Kick(MayBlock::kNo); });
  connection::PushQueue::Wake();
  pubsub_->TellChanges();
  return waiting() != 0;
}

ApplyDispatcher::ApplyDispatcher(raft::Node* node, net::LoopPool* loops,
                                 scheduler::PriorityChannel* first_loop,
                                 scheduler::PriorityChannel* workers)
    : node_(node),
      loops_(loops),
      inline_task_(first_loop, Priority::kCritical,
                   [this](scheduler::UniqueTask& task) { Apply(task); }),
      worker_task_(workers, Priority::kCritical,
                   [this](scheduler::UniqueTask& task) { Apply(task); }) {}

void ApplyDispatcher::Schedule(bool fast) {
  if (fast) inline_task_.Schedule();
  if (!fast || !loops_->WakeFirst()) worker_task_.Schedule();
}

void ApplyDispatcher::Apply(scheduler::UniqueTask& task) {
  task.Rearm();
  node_->ApplyCommitted(engine::ThreadMayBlock());
}

}  // namespace kiwi::request
