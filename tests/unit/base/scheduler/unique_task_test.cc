#include "base/scheduler/unique_task.h"

#include <gtest/gtest.h>

namespace kiwi::scheduler {

namespace {

class UniqueTaskTest : public ::testing::Test {
 protected:
  UniqueTask MakeTask() {
    return {&channel, Priority::kLow, Affinity::kWorkerOnly, [this](UniqueTask& task) {
              ++runs;
              task.Rearm();
            }};
  }
  void RunQueued() {
    while (Task* task = channel.TryPopForWorker()) task->Run();
  }

  PriorityChannel channel{ChannelOptions()};
  int runs = 0;
};

TEST_F(UniqueTaskTest, MergesRequestsUntilRearmed) {
  UniqueTask task = MakeTask();
  EXPECT_TRUE(task.Schedule());
  EXPECT_FALSE(task.Schedule());
  RunQueued();
  EXPECT_EQ(runs, 1);
  EXPECT_TRUE(task.Schedule());
  RunQueued();
  EXPECT_EQ(runs, 2);
}

TEST_F(UniqueTaskTest, WaitsForRoomInAFullChannel) {
  channel.SetCapacity(Priority::kLow, 1);
  UniqueTask first = MakeTask();
  UniqueTask second = MakeTask();
  ASSERT_TRUE(first.Schedule());
  EXPECT_TRUE(second.Schedule());
  RunQueued();
  EXPECT_EQ(runs, 2);
}

}  // namespace

}  // namespace kiwi::scheduler
