#include "raft/node/log_window.h"

#include <gtest/gtest.h>

namespace kiwi::raft {
namespace {

using scheduler::kSliceNs;
using scheduler::Priority;
constexpr int64_t kMs = 1'000'000;
constexpr auto kHeavyAndLow = SetOf(Priority::kHeavy) | SetOf(Priority::kLow);

TEST(LogWindow, CountsTheCostThatIsNotApplied) {
  LogWindow window;
  window.OnAppended(1, 300'000, 0);
  window.OnAppended(2, 300'000, 0);
  EXPECT_LT(window.RoomAt(0, 0).cost_ns, 0);
  EXPECT_EQ(window.RoomAt(1, 0).cost_ns, kSliceNs - 300'000);
  EXPECT_EQ(window.RoomAt(2, 0).cost_ns, kSliceNs);
}

TEST(LogWindow, FollowsTheShortestRecentCommit) {
  LogWindow window;
  window.OnCommitted(4 * kMs, 0);
  window.OnCommitted(80 * kMs, 1 * kMs);
  EXPECT_EQ(window.RoomAt(0, 0).cost_ns, 2 * kMs);
  window.OnCommitted(80 * kMs, 6000 * kMs);
  window.OnCommitted(80 * kMs, 12'000 * kMs);
  EXPECT_EQ(window.RoomAt(0, 0).cost_ns, 40 * kMs);
}

TEST(LogWindow, LimitsNormalOnlyForAMinuteAfterAHighWrite) {
  LogWindow window;
  EXPECT_EQ(window.RoomAt(0, 0).limited, kHeavyAndLow);
  window.OnHighWrite(0);
  EXPECT_EQ(window.RoomAt(0, 59'000 * kMs).limited, kHeavyAndLow | SetOf(Priority::kNormal));
  EXPECT_EQ(window.RoomAt(0, 61'000 * kMs).limited, kHeavyAndLow);
}

TEST(LogWindow, ALateVoterLeavesLowItsFloor) {
  LogWindow window;
  window.OnAppended(1, kSliceNs, 0);
  window.OnApplyLag(2, 6 * kMs, 3, 0);
  EXPECT_EQ(window.RoomAt(1, 9 * kMs).held, kHeavyAndLow);
  EXPECT_EQ(window.RoomAt(1, 10 * kMs).held, 0u);
  window.OnApplyLag(2, 2000 * kMs, 3, 0);
  EXPECT_EQ(window.RoomAt(1, 0).held, 0u) << "a sick minority is ignored";
}

TEST(LogWindow, AMajorityThatIsBehindHoldsAllClientsButNotForever) {
  LogWindow window;
  window.OnAppended(1, 1, 0);
  window.OnApplyLag(2, 2000 * kMs, 3, 0);
  window.OnApplyLag(3, 100 * kMs, 3, 0);
  EXPECT_EQ(window.RoomAt(1, 50 * kMs).held, ~SetOf(Priority::kCritical));
  EXPECT_EQ(window.RoomAt(1, 100 * kMs).held, 0u);
  window.OnApplyLag(3, 0, 3, 0);
  EXPECT_EQ(window.RoomAt(1, 50 * kMs).held, 0u);
}

}  // namespace
}  // namespace kiwi::raft
