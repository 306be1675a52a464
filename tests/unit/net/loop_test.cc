#include "net/loop.h"

#include <gtest/gtest.h>
#include <sys/resource.h>
#include <unistd.h>

#include <atomic>

#include "base/clock.h"
#include "unit/net/net_test_util.h"

namespace kiwi::net {
namespace {

// A task that arrives while the hook runs may create work. The hook must see it before the loop
// sleeps.
TEST(Loop, HookRunsAgainAfterNewTasks) {
  Loop loop{LoopOptions{}};
  uint64_t task_ran_in = 0;
  uint64_t hook_saw_it_in = 0;
  bool posted = false;
  std::atomic<bool> done{false};
  std::atomic<bool> go{false};
  loop.SetEndOfIteration([&] {
    if (go && !posted) {
      posted = true;
      loop.PostFunction([&] { task_ran_in = loop.stats().iterations; });
    } else if (task_ran_in != 0 && hook_saw_it_in == 0) {
      hook_saw_it_in = loop.stats().iterations;
      done = true;
    }
    return false;
  });
  ASSERT_TRUE(loop.Start().ok());
  go = true;
  loop.Wake();
  ASSERT_TRUE(Eventually([&] { return done.load(); }));
  loop.Stop();
  EXPECT_EQ(hook_saw_it_in, task_ran_in);
}

TEST(Loop, WakesAtTheEarliestTimeAskedFor) {
  constexpr int kWakeUps = 200;  // The loop's own timer would take minutes for these.
  Loop loop{LoopOptions{}};
  std::atomic<int> wake_ups{0};
  int64_t due_ns = 0;
  loop.SetEndOfIteration([&] {
    const int64_t now_ns = SystemClock().MonotonicNs();
    if (now_ns >= due_ns) {
      ++wake_ups;
      due_ns = now_ns + 200'000;
    }
    const int64_t much_later_ns = now_ns + 3'600'000'000'000;
    for (const int64_t at_ns : {much_later_ns, due_ns, much_later_ns}) loop.WakeAt(at_ns);
    return false;
  });
  ASSERT_TRUE(loop.Start().ok());
  EXPECT_TRUE(Eventually([&] { return wake_ups >= kWakeUps; }));
  loop.Stop();
}

TEST(Loop, DoesNotStartWithoutDescriptors) {
  rlimit before{};
  ASSERT_EQ(getrlimit(RLIMIT_NOFILE, &before), 0);
  const int next = dup(0);
  close(next);
  const rlimit none_left = {.rlim_cur = static_cast<rlim_t>(next), .rlim_max = before.rlim_max};
  ASSERT_EQ(setrlimit(RLIMIT_NOFILE, &none_left), 0);
  {
    Loop loop{LoopOptions{}};
    loop.AddTimer(1, [] {});
    EXPECT_EQ(loop.Start().code(), StatusCode::kUnavailable);
  }
  ASSERT_EQ(setrlimit(RLIMIT_NOFILE, &before), 0);
  Loop loop{LoopOptions{}};
  EXPECT_TRUE(loop.Start().ok());
}

TEST(Loop, ContextLivesAsLongAsLoop) {
  auto context = std::make_shared<int>(7);
  const std::weak_ptr<int> seen = context;
  {
    Loop loop{LoopOptions{}};
    loop.SetContext(std::move(context));
    EXPECT_EQ(*static_cast<int*>(loop.context()), 7);
  }
  EXPECT_TRUE(seen.expired());
}

}  // namespace
}  // namespace kiwi::net
