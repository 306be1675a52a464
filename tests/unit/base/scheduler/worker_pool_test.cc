#include "base/scheduler/worker_pool.h"

#include <gtest/gtest.h>

#include <atomic>
#include <deque>
#include <functional>
#include <latch>
#include <thread>

#include "testing/wait.h"

namespace kiwi::scheduler {
namespace {

class Call final : public Task {
 public:
  explicit Call(std::function<void()> fn) : fn_(std::move(fn)) {}
  void Run() override { fn_(); }

 private:
  std::function<void()> fn_;
};

using testing::Eventually;

TEST(WorkerPool, RunsTasksOnNamedThreads) {
  PriorityChannel channel;
  WorkerPool pool(&channel, "kiwi-worker");
  pool.Resize(2);
  EXPECT_EQ(pool.size(), 2);
  EXPECT_EQ(pool.alive(), 2);
  std::atomic<int> runs{0};
  Call task([&] { runs.fetch_add(1); });
  for (int i = 0; i < 1000; ++i) {
    channel.Push(&task, Priority::kNormal);
  }
  EXPECT_TRUE(Eventually([&] { return runs == 1000 && pool.tasks_run() == 1000; }));
  EXPECT_EQ(pool.busy(), 0);
}

TEST(WorkerPool, WaitingWorkersGetABoundedNumberOfSubstitutes) {
  constexpr int kThreadsMax = 1 + WorkerPool::LongWait::kSubstitutesMax;
  PriorityChannel channel;
  WorkerPool pool(&channel, "pool");
  pool.Resize(1);
  std::atomic<int> waiting{0};
  std::latch proceed(1);
  Call task([&] {
    const WorkerPool::LongWait outer;
    const WorkerPool::LongWait inner;
    ++waiting;
    proceed.wait();
  });
  for (int i = 0; i < kThreadsMax; ++i) channel.Push(&task, Priority::kNormal);
  EXPECT_TRUE(Eventually([&] { return waiting == kThreadsMax; }));
  EXPECT_EQ(pool.alive(), kThreadsMax);
  proceed.count_down();
  EXPECT_TRUE(Eventually([&] { return pool.alive() == 1; }));
  pool.Stop();
}

TEST(WorkerPool, HeavyTasksAwaitTheDiskInParallel) {
  constexpr int kThreads = 4;
  PriorityChannel channel({.low_running_max = 1});
  WorkerPool pool(&channel, "pool");
  pool.Resize(kThreads);
  std::atomic<int> reading{0};
  std::latch proceed(1);
  Call task([&] {
    WorkerPool::AwaitDisk([&] {
      ++reading;
      proceed.wait();
    });
  });
  for (int i = 0; i < kThreads; ++i) channel.Push(&task, Priority::kHeavy);
  EXPECT_TRUE(Eventually([&] { return reading == kThreads; }));
  proceed.count_down();
  pool.Stop();
}

TEST(WorkerPool, LeavingThreadFinishesItsTask) {
  PriorityChannel channel;
  WorkerPool pool(&channel, "pool");
  pool.Resize(1);
  std::atomic<bool> inside{false}, proceed{false}, finished{false};
  Call task([&] {
    inside = true;
    while (!proceed) std::this_thread::yield();
    finished = true;
  });
  channel.Push(&task, Priority::kLow);
  ASSERT_TRUE(Eventually([&] { return inside.load(); }));
  EXPECT_EQ(pool.busy(), 1);
  pool.Resize(0);  // does not wait for it
  EXPECT_EQ(pool.size(), 0);
  EXPECT_EQ(pool.alive(), 1);
  EXPECT_FALSE(finished);
  proceed = true;
  EXPECT_TRUE(Eventually([&] { return pool.alive() == 0; }));
  EXPECT_TRUE(finished);
  EXPECT_EQ(pool.stats().tasks_run, 1u);
}

TEST(WorkerPool, StopLeavesQueuedTasksAlone) {
  PriorityChannel channel;
  Call task([] {});
  {
    WorkerPool pool(&channel, "pool");
    pool.Resize(3);
    pool.Stop();
    pool.Stop();
    EXPECT_EQ(pool.alive(), 0);
    channel.Push(&task, Priority::kNormal);
    pool.Resize(1);
    EXPECT_EQ(pool.alive(), 0) << "a stopped pool stays stopped";
  }
  EXPECT_EQ(channel.total_depth(), 1u);
}

// A task that blocks its thread until it is released.
class Holding {
 public:
  bool Held() const { return held_; }
  void LetGo() { released_ = true; }
  Task* task() { return &task_; }

 private:
  std::atomic<bool> held_{false}, released_{false};
  Call task_{[this] {
    held_ = true;
    while (!released_) std::this_thread::yield();
  }};
};

TEST(WorkerPool, ReserveServesHighWhileWorkersAreBusy) {
  PriorityChannel channel;
  WorkerPool pool(&channel, "pool");
  pool.Resize(1);
  pool.SetReserve(true);
  Holding low;
  std::atomic<int> served{0};
  Call high([&] { served.fetch_add(1); });
  channel.Push(low.task(), Priority::kLow);
  ASSERT_TRUE(Eventually([&] { return low.Held(); }));
  for (int i = 1; i <= 100; ++i) {
    const Priority priority = i % 2 == 0 ? Priority::kHigh : Priority::kCritical;
    channel.Push(&high, priority);
    ASSERT_TRUE(Eventually([&] { return served == i; })) << i;
  }
  EXPECT_TRUE(Eventually([&] { return pool.stats().reserve_tasks == 100; }));
  EXPECT_EQ(pool.size(), 1) << "it is not one of the pool's threads";
  // The reserve runs no other tasks.
  channel.Push(&high, Priority::kNormal);
  EXPECT_EQ(channel.Claim(PriorityChannel::kUrgent).task, nullptr);
  EXPECT_EQ(served, 100);
  low.LetGo();
  EXPECT_TRUE(Eventually([&] { return served == 101; }));
  pool.SetReserve(false);
  EXPECT_EQ(pool.stats().reserve_tasks, 100u);
}

// CONFIG SET makes this call, and may itself run on the reserve worker.
TEST(WorkerPool, ReserveCanStopAndRestartItself) {
  PriorityChannel channel;
  WorkerPool pool(&channel, "pool");
  pool.SetReserve(true);
  std::atomic<int> runs{0};
  Call go([&] {
    pool.SetReserve(false);
    runs.fetch_add(1);
  });
  Call go_and_come([&] {
    pool.SetReserve(false);
    pool.SetReserve(true);
    runs.fetch_add(1);
  });
  for (int i = 1; i <= 20; ++i) {
    channel.Push(&go_and_come, Priority::kHigh);
    ASSERT_TRUE(Eventually([&] { return runs == i; }));
  }
  channel.Push(&go, Priority::kHigh);
  ASSERT_TRUE(Eventually([&] { return runs == 21; }));
  pool.SetReserve(true);
  channel.Push(&go_and_come, Priority::kHigh);
  EXPECT_TRUE(Eventually([&] { return runs == 22; }));
  EXPECT_TRUE(Eventually([&] { return pool.stats().reserve_tasks == 22; }));
}

// The wake-up for a High task goes to a worker that takes a long task first.
TEST(WorkerPool, LongTaskWakesReserveForUrgentTasks) {
  ChannelOptions options;
  PriorityChannel channel(options);
  Holding first, second;
  std::atomic<int> served{0};
  Call high([&] { served.fetch_add(1); });
  WorkerPool pool(&channel, "pool");
  pool.SetReserve(true);
  channel.Push(first.task(), Priority::kHigh);
  ASSERT_TRUE(Eventually([&] { return first.Held(); })) << "without workers, the reserve takes it";
  channel.Push(second.task(), Priority::kHigh);
  channel.Push(&high, Priority::kHigh);
  pool.Resize(1);  // it takes the second one
  ASSERT_TRUE(Eventually([&] { return second.Held(); }));
  EXPECT_EQ(served, 0);
  first.LetGo();
  EXPECT_TRUE(Eventually([&] { return served == 1; }));
  second.LetGo();
}

TEST(WorkerPool, CountsThreadTime) {
  PriorityChannel channel;
  WorkerPool pool(&channel, "pool");
  pool.Resize(2);
  ASSERT_TRUE(Eventually([&] { return pool.stats().alive_thread_ns > 2'000'000; }));
  pool.Resize(0);
  ASSERT_TRUE(Eventually([&] { return pool.alive() == 0; }));
  const int64_t at_rest = pool.stats().alive_thread_ns;
  EXPECT_EQ(pool.stats().alive_thread_ns, at_rest);
}

// The pool resizes between 0 and 4 threads under load. Each task runs exactly once, including the
// last ones, so no exiting thread may swallow a wake-up.
TEST(WorkerPool, ResizedUnderLoadLosesNothing) {
  constexpr int kTasks = 30'000;
  ChannelOptions options;
  options.capacity = {64, 64, 64, 0, 64};  // keeps the producer going while the pool changes
  PriorityChannel channel(options);
  WorkerPool pool(&channel, "pool");
  std::atomic<int> runs{0};
  std::atomic<bool> pushing{true};
  Call task([&] { runs.fetch_add(1); });
  std::thread producer([&] {
    for (int i = 0; i < kTasks; ++i) {
      const Priority p = i % 2 == 0 ? Priority::kNormal : Priority::kLow;
      while (channel.full(p)) std::this_thread::yield();
      channel.Push(&task, p);
    }
    pushing = false;
  });
  for (int round = 0; pushing; ++round) pool.Resize(round % 5);
  producer.join();
  pool.Resize(1);
  EXPECT_TRUE(Eventually([&] { return runs == kTasks; })) << runs << " of " << kTasks;
  EXPECT_TRUE(Eventually([&] { return pool.alive() == 1; }));
  EXPECT_TRUE(Eventually([&] { return pool.tasks_run() == kTasks; }));
}

}  // namespace
}  // namespace kiwi::scheduler
