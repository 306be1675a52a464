// Tests RunInParallel.
#include "base/thread.h"

#include <gtest/gtest.h>

#include <array>
#include <atomic>
#include <cstddef>
#include <thread>

#include "testing/wait.h"

namespace kiwi {
namespace {

TEST(RunInParallel, RunsEachTaskOnce) {
  std::array<std::atomic<int>, 100> runs{};
  const auto count = [&runs](size_t i) {
    ++runs[i];
    return Status();
  };
  EXPECT_TRUE(RunInParallel("test", 4, 0, count).ok());
  EXPECT_TRUE(RunInParallel("test", 4, runs.size(), count).ok());
  for (const std::atomic<int>& each : runs) EXPECT_EQ(each, 1);
}

TEST(RunInParallel, ReturnsTheErrorOfAnotherThread) {
  const std::thread::id caller = std::this_thread::get_id();
  std::atomic<int> begun{0};
  const Status status = RunInParallel("test", 2, 2, [&](size_t) {
    ++begun;
    testing::WaitUntil([&begun] { return begun == 2; }, "both tasks run at the same time");
    return std::this_thread::get_id() == caller ? Status() : Status(StatusCode::kIo, "unreadable");
  });
  EXPECT_EQ(status.code(), StatusCode::kIo);
}

TEST(RunInParallel, BeginsNoTaskAfterAnError) {
  size_t last = 0;
  const Status status = RunInParallel("test", 1, 10, [&last](size_t i) {
    last = i;
    return i == 3 ? Status(StatusCode::kIo, "unreadable") : Status();
  });
  EXPECT_FALSE(status.ok());
  EXPECT_EQ(last, 3U);
}

}  // namespace
}  // namespace kiwi
