#include "base/scheduler/priority_channel.h"

#include <gtest/gtest.h>

#include <atomic>
#include <deque>
#include <map>
#include <string>
#include <thread>
#include <vector>

namespace kiwi::scheduler {
namespace {

class Numbered final : public Task {
 public:
  explicit Numbered(int n = 0, int p = 0) : number(n), producer(p) {}
  void Run() override { runs.fetch_add(1, std::memory_order_relaxed); }
  void OnWaitBegins() override { waits = true; }
  void OnWaitEnds() override { waits = false; }
  std::atomic<bool> waits{false};
  int number;
  int producer;
  std::atomic<int> runs{0};
};

int NumberOf(Task* task) { return task == nullptr ? -1 : static_cast<Numbered*>(task)->number; }

TEST(PriorityChannel, HigherLevelsFirstAndFifoInsideALevel) {
  PriorityChannel channel{{}};
  std::deque<Numbered> tasks;
  int n = 0;
  for (Priority p : {Priority::kLow, Priority::kNormal, Priority::kHigh, Priority::kCritical}) {
    for (int i = 0; i < 3; ++i) {
      ASSERT_TRUE(channel.TryPush(&tasks.emplace_back(n++), p, Affinity::kAny));
    }
  }
  EXPECT_EQ(channel.total_depth(), 12u);
  std::vector<int> order;
  while (Task* task = channel.TryPopForWorker()) order.push_back(NumberOf(task));
  EXPECT_EQ(order, (std::vector<int>{9, 10, 11, 6, 7, 8, 3, 4, 5, 0, 1, 2}));
  EXPECT_EQ(channel.total_depth(), 0u);
}

TEST(PriorityChannel, LoopsTakeOnlyFastTasks) {
  PriorityChannel channel{{}};
  Numbered slow(1), fast(2);
  ASSERT_TRUE(channel.TryPush(&slow, Priority::kHigh, Affinity::kWorkerOnly));
  ASSERT_TRUE(channel.TryPush(&fast, Priority::kLow, Affinity::kAny));
  EXPECT_EQ(NumberOf(channel.TryPopInline()), 2);
  EXPECT_EQ(channel.TryPopInline(), nullptr);
  EXPECT_EQ(channel.worker_only_depth(), 1u);
  EXPECT_EQ(NumberOf(channel.TryPopForWorker()), 1);
}

TEST(PriorityChannel, SlowTaskReachesWorkersAfterTheFastTasksBeforeIt) {
  PriorityChannel channel{{}};
  Numbered before(1), slow(2), after(3);
  EXPECT_FALSE(channel.TryPushBehindFast(&slow, Priority::kNormal)) << "no fast task is queued";
  ASSERT_TRUE(channel.TryPush(&before, Priority::kNormal, Affinity::kAny));
  ASSERT_TRUE(channel.TryPushBehindFast(&slow, Priority::kNormal));
  ASSERT_TRUE(channel.TryPush(&after, Priority::kNormal, Affinity::kAny));
  EXPECT_EQ(NumberOf(channel.TryPopInline()), 1);
  EXPECT_EQ(channel.worker_only_depth(), 0u) << "the loop is still running the first task";
  EXPECT_EQ(NumberOf(channel.TryPopInline()), 3);
  EXPECT_EQ(NumberOf(channel.TryPopForWorker()), 2);
  constexpr auto kLevel = static_cast<size_t>(Priority::kNormal);
  EXPECT_EQ(channel.stats().pushed[kLevel], 3u);
  EXPECT_EQ(channel.stats().popped[kLevel], 3u);
}

TEST(PriorityChannel, DeferredSlowTaskKeepsCapacityAndOrder) {
  PriorityChannel channel{{}};
  channel.SetCapacity(Priority::kNormal, 4);
  Numbered fast(0), first(1), second(2), third(3), late(4);
  ASSERT_TRUE(channel.TryPush(&first, Priority::kNormal, Affinity::kWorkerOnly));
  ASSERT_TRUE(channel.TryPush(&second, Priority::kNormal, Affinity::kWorkerOnly));
  ASSERT_TRUE(channel.TryPush(&fast, Priority::kNormal, Affinity::kAny));
  ASSERT_TRUE(channel.TryPushBehindFast(&third, Priority::kNormal));
  EXPECT_FALSE(channel.TryPushBehindFast(&late, Priority::kNormal)) << "the level is full";
  EXPECT_EQ(NumberOf(channel.TryPopInline()), 0);
  channel.SetCapacity(Priority::kNormal, 3);
  ASSERT_NE(channel.Push(&late, Priority::kNormal, Affinity::kWorkerOnly), kDidNotWait);
  EXPECT_EQ(channel.TryPopInline(), nullptr);
  std::vector<int> order;
  while (Task* task = channel.TryPopForWorker()) order.push_back(NumberOf(task));
  EXPECT_EQ(order, (std::vector<int>{1, 2, 3, 4}));
}

TEST(PriorityChannel, BusyWorkerMayTakeHigherLevels) {
  PriorityChannel channel{{}};
  Numbered low(1), normal(2), high(3), critical(4);
  ASSERT_TRUE(channel.TryPush(&low, Priority::kLow, Affinity::kAny));
  ASSERT_TRUE(channel.TryPush(&normal, Priority::kNormal, Affinity::kAny));
  EXPECT_EQ(channel.TryPopAbove(Priority::kNormal), nullptr);
  ASSERT_TRUE(channel.TryPush(&high, Priority::kHigh, Affinity::kWorkerOnly));
  ASSERT_TRUE(channel.TryPush(&critical, Priority::kCritical, Affinity::kWorkerOnly));
  EXPECT_EQ(NumberOf(channel.TryPopAbove(Priority::kNormal)), 4);
  EXPECT_EQ(NumberOf(channel.TryPopAbove(Priority::kNormal)), 3);
  EXPECT_EQ(channel.TryPopAbove(Priority::kNormal), nullptr);
  EXPECT_EQ(NumberOf(channel.TryPopAbove(Priority::kLow)), 2);
  EXPECT_EQ(channel.TryPopAbove(Priority::kCritical), nullptr);
}

TEST(PriorityChannel, UnderWeightsOnlyCriticalInterruptsTask) {
  ChannelOptions options;
  options.weighted = true;
  PriorityChannel channel(options);
  Numbered high(1), critical(2);
  ASSERT_TRUE(channel.TryPush(&high, Priority::kHigh, Affinity::kWorkerOnly));
  ASSERT_TRUE(channel.TryPush(&critical, Priority::kCritical, Affinity::kWorkerOnly));
  EXPECT_EQ(NumberOf(channel.TryPopAbove(Priority::kLow)), 2);
  EXPECT_EQ(channel.TryPopAbove(Priority::kLow), nullptr) << "High has its share already";
  EXPECT_EQ(NumberOf(channel.TryPopForWorker()), 1);
}

TEST(PriorityChannel, OrderHoldsAcrossProducerThreads) {
  for (const Affinity affinity : {Affinity::kAny, Affinity::kWorkerOnly}) {
    PriorityChannel channel{{}};
    std::deque<Numbered> tasks;
    for (int i = 0; i < 100; ++i) {
      const auto push = [&] { channel.Push(&tasks.emplace_back(i), Priority::kLow, affinity); };
      i % 2 == 0 ? push() : std::thread(push).join();
    }
    for (int i = 0; i < 100; ++i) ASSERT_EQ(NumberOf(channel.TryPopForWorker()), i);
  }
}

TEST(PriorityChannel, WaitingTasksEnterInOrderBeforeLaterOnes) {
  ChannelOptions options;
  options.capacity = {1, 1, 2, 1};
  PriorityChannel channel(options);
  std::deque<Numbered> tasks;
  const auto push = [&] {
    Numbered& task = tasks.emplace_back(static_cast<int>(tasks.size()));
    return channel.Push(&task, Priority::kNormal, Affinity::kWorkerOnly);
  };
  for (int i = 0; i < 5; ++i) EXPECT_EQ(push() == kDidNotWait, i < 2);
  for (int i = 0; i < 20; ++i) {
    EXPECT_TRUE(tasks[i + 2].waits);
    ASSERT_EQ(NumberOf(channel.TryPopForWorker()), i);
    EXPECT_FALSE(tasks[i + 2].waits);
    EXPECT_NE(push(), kDidNotWait);
    EXPECT_EQ(channel.depth(Priority::kNormal), 2U);
  }
  EXPECT_EQ(channel.stats().refused[static_cast<size_t>(Priority::kNormal)], 23U);
  Numbered other;
  EXPECT_FALSE(channel.TryPush(&other, Priority::kNormal, Affinity::kAny));
  EXPECT_TRUE(channel.TryPush(&other, Priority::kHigh, Affinity::kAny)) << "levels are separate";
}

TEST(PriorityChannel, OnlyAWaitingTaskCanBeWithdrawn) {
  ChannelOptions options;
  options.capacity = {1, 1, 1, 1};
  PriorityChannel channel(options);
  Numbered first(1), second(2), third(3);
  channel.Push(&first, Priority::kLow, Affinity::kAny);
  const WaitId withdrawn = channel.Push(&second, Priority::kLow, Affinity::kAny);
  const WaitId admitted = channel.Push(&third, Priority::kLow, Affinity::kAny);
  EXPECT_TRUE(channel.Withdraw(withdrawn, Priority::kLow));
  EXPECT_FALSE(second.waits);
  EXPECT_EQ(NumberOf(channel.TryPopInline()), 1);
  EXPECT_FALSE(channel.Withdraw(admitted, Priority::kLow));
  EXPECT_EQ(NumberOf(channel.TryPopInline()), 3);
}

TEST(PriorityChannel, CriticalIsNeverRefused) {
  ChannelOptions options;
  options.capacity = {1, 1, 1, 1};
  PriorityChannel channel(options);
  std::deque<Numbered> tasks(100);
  for (auto& task : tasks) {
    EXPECT_TRUE(channel.TryPush(&task, Priority::kCritical, Affinity::kWorkerOnly));
  }
}

TEST(PriorityChannel, RaisedCapacityAdmitsAFastTaskAndWakesALoop) {
  ChannelOptions options;
  options.capacity = {1, 1, 1, 1};
  PriorityChannel channel(options);
  int woken = 0;
  channel.SetLoopWaker([&] { ++woken; });
  Numbered slow(1), fast(2);
  channel.Push(&slow, Priority::kLow, Affinity::kWorkerOnly);
  channel.Push(&fast, Priority::kLow, Affinity::kAny);
  EXPECT_EQ(channel.TryPopInline(), nullptr);
  channel.SetCapacity(Priority::kLow, 8);
  EXPECT_EQ(woken, 1);
  EXPECT_EQ(NumberOf(channel.TryPopInline()), 2);
}

TEST(PriorityChannel, WeightsShareTimeAfterCritical) {
  ChannelOptions options;
  options.weighted = true;
  PriorityChannel channel(options);
  std::deque<Numbered> tasks;
  for (int level : {3, 2, 1, 0}) {
    for (int i = 0; i < 60; ++i) {
      ASSERT_TRUE(channel.TryPush(&tasks.emplace_back(level), static_cast<Priority>(level),
                                  Affinity::kAny));
    }
  }
  for (int i = 0; i < 60; ++i) EXPECT_EQ(NumberOf(channel.TryPopForWorker()), 0);
  std::map<int, int> served;
  for (int i = 0; i < 60; ++i) ++served[NumberOf(channel.TryPopForWorker())];
  EXPECT_EQ(served, (std::map<int, int>{{1, 30}, {2, 20}, {3, 10}}));
  // An empty level does not delay the others, and every task is served eventually.
  int left = 0;
  while (channel.TryPopForWorker() != nullptr) ++left;
  EXPECT_EQ(left, 120);
}

TEST(PriorityChannel, LevelWithoutWeightIsServedLast) {
  ChannelOptions options;
  options.weighted = true;
  options.weights = {0, 3, 2, 0};
  PriorityChannel channel(options);
  Numbered low(3), normal(2);
  ASSERT_TRUE(channel.TryPush(&low, Priority::kLow, Affinity::kAny));
  ASSERT_TRUE(channel.TryPush(&normal, Priority::kNormal, Affinity::kAny));
  EXPECT_EQ(NumberOf(channel.TryPopInline()), 2);
  EXPECT_EQ(NumberOf(channel.TryPopInline()), 3);
}

TEST(PriorityChannel, WakeUpBeforeSleepIsNotLost) {
  PriorityChannel channel{{}};
  channel.WakeWorkers(1);
  channel.WaitForWork(/*timeout_ms=*/600'000);  // returns at once, or the test times out
  Numbered task;
  ASSERT_TRUE(channel.TryPush(&task, Priority::kNormal, Affinity::kWorkerOnly));
  channel.WaitForWork(600'000);
  channel.WaitForWork(600'000);  // Does not sleep while worker tasks are queued.
}

// Producers push as fast as the bounds allow, on all levels and affinities; a net loop and workers
// drain. Workers sleep without a time-out: a lost wake-up or a forgotten task hangs the test.
TEST(PriorityChannel, ManyThreadsLoseNoTaskAndKeepOrder) {
  constexpr int kProducers = 4;
  constexpr int kWorkers = 3;
  constexpr int kEach = 20'000;
  ChannelOptions options;
  options.capacity = {64, 64, 16, 3};
  PriorityChannel channel(options);

  std::vector<std::deque<Numbered>> tasks(kProducers);
  for (int p = 0; p < kProducers; ++p) {
    for (int i = 0; i < kEach; ++i) tasks[p].emplace_back(i, p);
  }
  std::atomic<int> done{0};
  std::atomic<int> out_of_order{0};
  auto drain = [&](bool helper) {
    // Each consumer sees a producer's tasks of one level and affinity in order.
    std::map<std::pair<int, int>, int> last;
    while (done.load() < kProducers * kEach) {
      Task* task = helper ? channel.TryPopInline() : channel.TryPopForWorker();
      if (task == nullptr) {
        if (helper) {
          std::this_thread::yield();
        } else {
          channel.WaitForWork(600'000);
        }
        continue;
      }
      auto* numbered = static_cast<Numbered*>(task);
      int& seen = last.try_emplace({numbered->producer, numbered->number % 8}, -1).first->second;
      if (numbered->number <= seen) out_of_order.fetch_add(1);
      seen = numbered->number;
      task->Run();
      if (done.fetch_add(1) + 1 == kProducers * kEach) channel.WakeWorkers(kWorkers);
    }
    channel.WakeWorkers(kWorkers);
  };
  auto produce = [&](int p) {
    for (int i = 0; i < kEach; ++i) {
      const auto priority = static_cast<Priority>(i % 4);
      const Affinity affinity = i % 8 < 4 ? Affinity::kAny : Affinity::kWorkerOnly;
      channel.Push(&tasks[p][i], priority, affinity);
      while (i % 64 == 0 && tasks[p][i].waits) std::this_thread::yield();
    }
  };
  std::vector<std::thread> threads;
  for (int w = 0; w < kWorkers; ++w) threads.emplace_back(drain, false);
  threads.emplace_back(drain, true);
  for (int p = 0; p < kProducers; ++p) threads.emplace_back(produce, p);
  for (auto& t : threads) t.join();

  EXPECT_EQ(out_of_order.load(), 0);
  for (const auto& of_producer : tasks) {
    for (const Numbered& task : of_producer) ASSERT_EQ(task.runs.load(), 1);
  }
  const ChannelStats stats = channel.stats();
  for (size_t l = 0; l < kPriorityCount; ++l) {
    EXPECT_EQ(stats.pushed[l], uint64_t{kProducers * kEach / 4});
    EXPECT_EQ(stats.popped[l], stats.pushed[l]);
  }
  EXPECT_EQ(channel.total_depth(), 0u);
}

}  // namespace
}  // namespace kiwi::scheduler
