// What priorities cost: a push and a pop through the priority channel, against one plain queue of
// the same kind; by one thread (inline execution on a net loop), and handed from one thread to
// another.
#include <benchmark/benchmark.h>
#include <concurrentqueue.h>

#include <array>
#include <atomic>
#include <thread>

#include "base/scheduler/priority_channel.h"

namespace kiwi::scheduler {
namespace {

class Nothing final : public Task {
 public:
  void Run() override {}
};

constexpr int kBatch = 50;  // connections of one iteration

void BM_PlainQueue(benchmark::State& state) {
  moodycamel::ConcurrentQueue<Task*> queue;
  Nothing task;
  for (auto _ : state) {
    for (int i = 0; i < kBatch; ++i) queue.enqueue(&task);
    Task* popped = nullptr;
    while (queue.try_dequeue(popped)) popped->Run();
  }
  state.SetItemsProcessed(state.iterations() * kBatch);
}

void Helped(benchmark::State& state, const ChannelOptions& options, int levels) {
  PriorityChannel channel(options);
  Picker picker;
  picker.SetPolicy(options.scheduling);
  Nothing task;
  for (auto _ : state) {
    for (int i = 0; i < kBatch; ++i) {
      const auto level = static_cast<Priority>(levels == 1 ? 2 : 1 + i % levels);
      channel.Push(&task, level);
    }
    while (const PrioritySet waiting = channel.waiting()) {
      const Picker::Turn turn = picker.Pick(waiting);
      while (Task* popped = channel.TryPop(turn.priority)) popped->Run();
      picker.Charge(turn, kSliceNs, waiting);
    }
  }
  state.SetItemsProcessed(state.iterations() * kBatch);
}

void BM_ChannelOneLevel(benchmark::State& state) { Helped(state, {}, 1); }
void BM_ChannelThreeLevels(benchmark::State& state) { Helped(state, {}, 3); }
void BM_ChannelWeighted(benchmark::State& state) {
  ChannelOptions options;
  options.scheduling.weighted = true;
  Helped(state, options, 3);
}

// One producer, one consumer thread; the time is a task's, in steady flow.
template <typename Push, typename Pop>
void HandOver(benchmark::State& state, Push push, Pop pop) {
  std::atomic<bool> stop{false};
  std::atomic<uint64_t> popped{0};
  std::thread consumer([&] {
    uint64_t n = 0;
    while (!stop.load(std::memory_order_relaxed)) {
      if (pop()) popped.store(++n, std::memory_order_release);
    }
  });
  uint64_t pushed = 0;
  for (auto _ : state) {
    for (int i = 0; i < kBatch; ++i) pushed += push() ? 1 : 0;
    while (pushed - popped.load(std::memory_order_acquire) > 1000) {
    }
  }
  stop = true;
  consumer.join();
  state.SetItemsProcessed(state.iterations() * kBatch);
}

void BM_PlainQueueHandOver(benchmark::State& state) {
  moodycamel::ConcurrentQueue<Task*> queue;
  Nothing task;
  HandOver(
      state, [&] { return queue.enqueue(&task); },
      [&] {
        Task* popped = nullptr;
        return queue.try_dequeue(popped);
      });
}

void BM_ChannelHandOver(benchmark::State& state) {
  PriorityChannel channel;
  Nothing task;
  HandOver(
      state,
      [&] {
        channel.Push(&task, Priority::kNormal);
        return true;
      },
      [&] { return channel.Claim().task != nullptr; });
}

void BM_PopOfAnEmptyChannel(benchmark::State& state) {
  PriorityChannel channel;
  for (auto _ : state) benchmark::DoNotOptimize(channel.waiting());
}

BENCHMARK(BM_PlainQueue);
BENCHMARK(BM_ChannelOneLevel);
BENCHMARK(BM_ChannelThreeLevels);
BENCHMARK(BM_ChannelWeighted);
BENCHMARK(BM_PopOfAnEmptyChannel);
BENCHMARK(BM_PlainQueueHandOver)->UseRealTime();
BENCHMARK(BM_ChannelHandOver)->UseRealTime();

}  // namespace
}  // namespace kiwi::scheduler
