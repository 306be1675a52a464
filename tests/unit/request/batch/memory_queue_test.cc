#include "request/batch/memory_queue.h"

#include <gtest/gtest.h>

#include <memory>

namespace kiwi::request {
namespace {

using scheduler::Priority;

class MemoryQueueTest : public ::testing::Test {
 protected:
  std::unique_ptr<MemoryQueue::Place> Join(Priority priority, uint64_t bytes) {
    return std::make_unique<MemoryQueue::Place>(&queue_, priority, bytes, [this] { ++turns_; });
  }

  int turns_ = 0;
  MemoryQueue queue_{[](uint64_t bytes, uint64_t admitted) { return admitted + bytes > 10; }};
};

TEST_F(MemoryQueueTest, ALaterRequestDoesNotPassOneThatDoesNotFitYet) {
  auto first = Join(Priority::kNormal, 6);
  auto second = Join(Priority::kNormal, 6);
  const auto third = Join(Priority::kNormal, 1);
  EXPECT_TRUE(first->admitted());
  EXPECT_FALSE(second->admitted() || third->admitted());
  second.reset();
  EXPECT_TRUE(third->admitted());
  EXPECT_EQ(turns_, 1);
}

TEST_F(MemoryQueueTest, LowWaitsForNormalButDoesNotStarve) {
  auto running = Join(Priority::kNormal, 10);
  const auto low = Join(Priority::kLow, 10);
  int passed = 0;
  for (; !low->admitted() && passed < 1000; ++passed) running = Join(Priority::kNormal, 10);
  EXPECT_GT(passed, 10);
  EXPECT_TRUE(low->admitted());
}

}  // namespace
}  // namespace kiwi::request
