#include "base/health/conditions.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "base/log.h"

namespace kiwi::health {
namespace {

constexpr Kind kMild = {"mild", Severity::kWarning, kNoEffect, "look"};
constexpr Kind kGrave = {"grave", Severity::kUnavailable, kUnready, "act"};

Conditions CheckBoth(ConditionList& list, int64_t now_ms, bool mild, bool grave,
                     int64_t after_ms = 0) {
  list.Begin(now_ms, /*unix_ms=*/1'000'000 + now_ms);
  list.Check(kMild, If(mild, "a file is ignored"));
  list.Check(kGrave, If(grave, "writes fail"), {.after_ms = after_ms});
  return list.Finish();
}

TEST(ConditionList, ListsAllKindsAndSortsActiveOnesBySeverity) {
  ConditionList list;
  const Conditions none = CheckBoth(list, 0, false, false);
  EXPECT_EQ(none.kinds.size(), 2u);
  EXPECT_TRUE(none.active.empty());
  EXPECT_EQ(CheckBoth(list, 1, true, false).summary(), "healthy");

  const Conditions both = CheckBoth(list, 2, true, true);
  ASSERT_EQ(both.active.size(), 2u);
  EXPECT_EQ(both.active[0].ToString(), "grave: writes fail; act");
  EXPECT_EQ(both.summary(), "unavailable");
  EXPECT_FALSE(both.ready());
}

TEST(ConditionList, CountsDelayFromTheLastBeginning) {
  ConditionList list;
  EXPECT_TRUE(CheckBoth(list, 0, false, true, 100).ready());
  EXPECT_TRUE(CheckBoth(list, 90, false, false, 100).ready());
  EXPECT_TRUE(CheckBoth(list, 100, false, true, 100).ready());
  const Conditions late = CheckBoth(list, 200, false, true, 100);
  ASSERT_NE(late.Find(kGrave), nullptr);
  EXPECT_EQ(late.Find(kGrave)->since_unix_ms, 1'000'100);
}

// Checks a kPassing condition at each of the times, and returns the log.
std::string LogOfPassing(std::initializer_list<int64_t> times_ms, int64_t transition_end_ms) {
  static constexpr Kind kAway = {"away", Severity::kDegraded, kPassing, "wait"};
  ConditionList list;
  ::testing::internal::CaptureStderr();
  for (const int64_t now_ms : times_ms) {
    list.Begin(now_ms, now_ms, /*in_transition=*/now_ms < transition_end_ms);
    list.Check(kAway, "a node is away");
  }
  FlushLog();
  return ::testing::internal::GetCapturedStderr();
}

TEST(ConditionList, WarnsOfPassingConditionOnlyOutsideATransitionOrAfterAMinute) {
  using ::testing::AllOf;
  using ::testing::HasSubstr;
  using ::testing::Not;
  EXPECT_THAT(LogOfPassing({0, 1000, 59'000}, INT64_MAX),
              AllOf(HasSubstr("has begun name=away"), Not(HasSubstr("warning"))));
  EXPECT_THAT(LogOfPassing({0, 1000}, 0), HasSubstr("warning base: a condition has begun"));
  EXPECT_THAT(LogOfPassing({0, 1000, 3000}, 2000), HasSubstr("warning base: a condition persists"));
  EXPECT_THAT(LogOfPassing({0, 1000, 60'000}, INT64_MAX),
              HasSubstr("warning base: a condition persists"));
}

// Samples every 100 ms for `ms`, and returns the last result.
int64_t ObserveFor(StallTimer& timer, int64_t* now_ms, int64_t ms, bool waiting,
                   uint64_t completed) {
  int64_t stalled_ms = 0;
  for (const int64_t end_ms = *now_ms + ms; *now_ms < end_ms;)
    stalled_ms = timer.Observe(*now_ms += 100, waiting, completed);
  return stalled_ms;
}

TEST(StallTimer, EndsWhenWorkCompletesOrNoneWaits) {
  StallTimer timer;
  int64_t now_ms = 0;
  EXPECT_EQ(ObserveFor(timer, &now_ms, 5000, false, 0), 0);
  EXPECT_EQ(ObserveFor(timer, &now_ms, 2000, true, 0), 2000);
  EXPECT_EQ(ObserveFor(timer, &now_ms, 100, true, 1), 0);
  EXPECT_EQ(ObserveFor(timer, &now_ms, 2000, true, 1), 2000);
  EXPECT_EQ(ObserveFor(timer, &now_ms, 1100, false, 1), 0);
}

TEST(StallTimer, OutlastsGapsBetweenRetries) {
  StallTimer timer;
  int64_t now_ms = 0;
  ObserveFor(timer, &now_ms, 100, false, 0);
  ObserveFor(timer, &now_ms, 1500, true, 0);
  ObserveFor(timer, &now_ms, 500, false, 0);
  EXPECT_EQ(ObserveFor(timer, &now_ms, 1500, true, 0), 3000);
}

TEST(StallTimer, IgnoresSuspendedProcess) {
  StallTimer timer;
  timer.Observe(0, true, 0);
  EXPECT_LE(timer.Observe(60'000, true, 0), 500);
}

}  // namespace
}  // namespace kiwi::health
