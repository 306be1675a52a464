#include "request/memory/pressure.h"

#include <gtest/gtest.h>

#include "testing/manual_clock.h"

namespace kiwi::memory {
namespace {

class PressureTest : public ::testing::Test {
 protected:
  using Verdict = Pressure::Verdict;
  static constexpr uint64_t kPercent = 10 << 20;
  static constexpr Pressure::Relief kFullCache = {.data_bytes = 60 * kPercent,
                                                  .maxmemory = 60 * kPercent};

  Pressure::Report TickAt(uint64_t percent, const Pressure::Relief& relief) {
    percent_ = percent;
    return pressure_.Tick(relief);
  }

  uint64_t percent_ = 0;
  ManualClock clock_{0};
  Pressure pressure_{[this] { return Usage{100 * kPercent, percent_ * kPercent}; }, &clock_};
};

TEST_F(PressureTest, WritesNoticeTheLimitBetweenTicks) {
  TickAt(82, {});
  EXPECT_TRUE(pressure_.high());
  percent_ = 91;
  EXPECT_EQ(pressure_.Admit(100), Verdict::kAdmit);
  EXPECT_EQ(pressure_.Admit(kPercent), Verdict::kWait);
}

TEST_F(PressureTest, WritesWaitForDefragmentationButNotForLong) {
  EXPECT_TRUE(TickAt(91, {.defragmenting = true}).waits);
  clock_.AdvanceMs(4000);
  EXPECT_FALSE(TickAt(91, {.defragmenting = true}).waits);
  EXPECT_EQ(pressure_.Admit(1), Verdict::kRefuse);
  TickAt(89, {});
  EXPECT_EQ(pressure_.Admit(1), Verdict::kAdmit);
}

TEST_F(PressureTest, NodeThatMayNotEvictRefusesAtOnce) {
  EXPECT_EQ(TickAt(91, {.data_bytes = 60 * kPercent}), Pressure::Report());
  EXPECT_EQ(pressure_.Admit(1), Verdict::kRefuse);
  EXPECT_NE(pressure_.Describe(), "");
}

TEST_F(PressureTest, CacheShrinksByAtMostHalfAndGrowsAgain) {
  Pressure::Relief relief = kFullCache;
  EXPECT_EQ(TickAt(92, relief).cut_bytes, 7 * kPercent);
  EXPECT_EQ(TickAt(92, relief).cut_bytes, 7 * kPercent) << "the evictions are still to come";
  for (int i = 0; i < 10; ++i) {
    relief.data_bytes = relief.maxmemory - pressure_.cut_bytes();
    TickAt(92, relief);
  }
  EXPECT_EQ(pressure_.cut_bytes(), 30 * kPercent);
  EXPECT_EQ(pressure_.Admit(1), Verdict::kRefuse);
  for (int i = 0; i < 10; ++i) TickAt(40, relief);
  EXPECT_EQ(pressure_.cut_bytes(), 0);
  EXPECT_EQ(pressure_.Describe(), "");
}

TEST_F(PressureTest, ReportOfAMemberHoldsUntilItIsSilent) {
  pressure_.OnReport(2, {.waits = true, .cut_bytes = 5});
  EXPECT_EQ(TickAt(10, kFullCache), Pressure::Report()) << "reports are not passed on";
  EXPECT_EQ(pressure_.Admit(1), Verdict::kWait);
  EXPECT_EQ(pressure_.cut_bytes(), 5);
  clock_.AdvanceMs(2000);
  TickAt(10, kFullCache);
  EXPECT_EQ(pressure_.Admit(1), Verdict::kAdmit);
  EXPECT_EQ(pressure_.cut_bytes(), 0);
}

}  // namespace
}  // namespace kiwi::memory
