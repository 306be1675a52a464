#include "base/scheduler/unique_task.h"

#include <gtest/gtest.h>

namespace kiwi::scheduler {

namespace {

class UniqueTaskTest : public ::testing::Test {
 protected:
  UniqueTask MakeTask() {
    return {&channel, Priority::kLow, [this](UniqueTask& task) {
              ++runs;
              task.Rearm();
            }};
  }
  void RunQueued() {
    while (Task* task = channel.TryPop(Priority::kLow)) task->Run();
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

}  // namespace

}  // namespace kiwi::scheduler
