#include "base/scheduler/priority_channel.h"

#include <gtest/gtest.h>

#include <atomic>
#include <deque>
#include <mutex>
#include <thread>
#include <vector>

namespace kiwi::scheduler {
namespace {

class Numbered final : public Task {
 public:
  explicit Numbered(int n = 0) : number(n) {}
  void Run() override { runs.fetch_add(1, std::memory_order_relaxed); }
  int number;
  std::atomic<int> runs{0};
};

// Runs the next task, and returns its number, or -1.
int RunNext(PriorityChannel& channel, Priority lowest = Priority::kLow) {
  const PriorityChannel::Claimed claimed = channel.Claim(lowest);
  if (claimed.task == nullptr) return -1;
  channel.Run(claimed);
  return static_cast<Numbered*>(claimed.task)->number;
}

TEST(PriorityChannel, HigherLevelsFirstAndFifoInsideALevel) {
  PriorityChannel channel({.scheduling = {.floor_percent = 0}});
  std::deque<Numbered> tasks;
  int n = 0;
  for (Priority p : {Priority::kLow, Priority::kNormal, Priority::kHigh, Priority::kCritical}) {
    for (int i = 0; i < 3; ++i) channel.Push(&tasks.emplace_back(n++), p);
  }
  EXPECT_EQ(channel.total_depth(), 12u);
  for (const int expected : {9, 10, 11, 6, 7, 8, 3, 4, 5, 0, 1, 2, -1})
    EXPECT_EQ(RunNext(channel), expected);
  EXPECT_EQ(channel.waiting(), 0u);
  EXPECT_EQ(channel.taken(Priority::kLow), 3u);
}

TEST(PriorityChannel, ClaimStopsAtTheLowestPriority) {
  PriorityChannel channel;
  Numbered normal(1), high(2);
  channel.Push(&normal, Priority::kNormal);
  channel.Push(&high, Priority::kHigh);
  EXPECT_EQ(RunNext(channel, Priority::kHigh), 2);
  EXPECT_EQ(RunNext(channel, Priority::kHigh), -1);
  EXPECT_EQ(channel.TryPop(Priority::kNormal), &normal);
}

TEST(PriorityChannel, AFullPriorityStillTakesTasks) {
  PriorityChannel channel({.capacity = {SIZE_MAX, 1, 1, 0, 1}});
  Numbered task;
  EXPECT_FALSE(channel.full(Priority::kLow));
  for (int i = 0; i < 2; ++i) channel.Push(&task, Priority::kLow);
  EXPECT_TRUE(channel.full(Priority::kLow));
  EXPECT_FALSE(channel.full(Priority::kNormal));
  EXPECT_EQ(channel.depth(Priority::kLow), 2u);
}

TEST(PriorityChannel, LowTasksLeaveWorkersForOthers) {
  PriorityChannel channel({.low_running_max = 1});
  Numbered first(1), second(2), normal(3);
  channel.Push(&first, Priority::kLow);
  channel.Push(&second, Priority::kLow);
  const PriorityChannel::Claimed running = channel.Claim();
  EXPECT_EQ(RunNext(channel), -1);
  channel.Push(&normal, Priority::kNormal);
  EXPECT_EQ(RunNext(channel), 3);
  channel.Run(running);
  EXPECT_EQ(RunNext(channel), 2);
}

TEST(PriorityChannel, WakeUpBeforeSleepIsNotLost) {
  PriorityChannel channel;
  channel.WakeWorkers(1);
  channel.WaitForWork(3'600'000);
}

// The lock makes each push end before the next begins, while the consumer runs beside them.
TEST(PriorityChannel, OrderHoldsAcrossProducerThreads) {
  constexpr int kTasks = 40'000;
  PriorityChannel channel;
  std::deque<Numbered> tasks;
  std::mutex mu;
  std::vector<std::jthread> producers;
  for (int p = 0; p < 4; ++p) {
    producers.emplace_back([&] {
      for (int i = 0; i < kTasks / 4; ++i) {
        const std::lock_guard lock(mu);
        channel.Push(&tasks.emplace_back(static_cast<int>(tasks.size())), Priority::kNormal);
      }
    });
  }
  for (int next = 0; next < kTasks;) {
    const int number = RunNext(channel);
    if (number < 0) continue;
    ASSERT_EQ(number, next++);
  }
}

TEST(PriorityChannel, ManyThreadsLoseNoTask) {
  constexpr int kEach = 10'000;
  PriorityChannel channel;
  Numbered task;
  std::vector<std::jthread> threads;
  for (const Priority priority : {Priority::kHigh, Priority::kLow, Priority::kLow}) {
    threads.emplace_back([&, priority] {
      for (int i = 0; i < kEach; ++i) channel.Push(&task, priority);
    });
    threads.emplace_back([&] {
      while (task.runs < 3 * kEach) {
        if (RunNext(channel) < 0) channel.WaitForWork(1);
      }
    });
  }
  threads.clear();
  EXPECT_EQ(task.runs, 3 * kEach);
  EXPECT_EQ(channel.total_depth(), 0u);
}

}  // namespace
}  // namespace kiwi::scheduler
