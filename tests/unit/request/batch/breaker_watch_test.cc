#include <gtest/gtest.h>

#include <array>
#include <optional>

#include "base/clock.h"
#include "request/batch/breaker.h"

namespace kiwi::request {
namespace {

using scheduler::BreakerState;
using scheduler::Priority;
using Failures = std::array<uint64_t, scheduler::kFailureKinds>;  // storage, timeout, abandoned

class BreakerWatchTest : public ::testing::Test {
 protected:
  // Breaker::Admit reads the real clock, so the test's time starts ahead of it.
  int64_t At(int64_t ms) const { return origin_ns_ + ms * kNsPerMs; }
  void Wait(WatchedBatch& batch, Circuit circuit, int64_t at_ms) {
    watch_.Begin(batch, Priority::kLow, At(at_ms));
    batch.BeginWait(circuit, At(at_ms));
  }
  void Finish(WatchedBatch& batch, Circuit circuit, int64_t at_ms) {
    batch.EndWait(circuit, At(at_ms));
    watch_.End(batch, At(at_ms));
  }
  BreakerStatus::Level Low(int64_t at_ms) {
    watch_.Sweep(At(at_ms));
    return breaker_.Status(At(at_ms)).levels.back();
  }
  void OpenLog() {
    for (WatchedBatch& batch : batches_) Wait(batch, Circuit::kLog, 0);
    ASSERT_EQ(Low(401).state, BreakerState::kOpen);
    for (WatchedBatch& batch : batches_) Finish(batch, Circuit::kLog, 402);
  }

  const int64_t origin_ns_ = SystemClock().MonotonicNs() + 3'600'000 * kNsPerMs;
  bool has_leader_ = true;
  bool stalled_ = false;
  std::optional<Priority> shed_;
  Breaker breaker_{
      {.circuit = {.min_failures = 2, .probe_count = 1}, .timeout_ms = {0, 400, 400, 400}},
      {.has_leader = [this](int64_t) { return has_leader_; },
       .stalled = [this] { return stalled_; },
       .shed = [this](Priority highest) { shed_ = highest; }}};
  BreakerWatch watch_{&breaker_};
  std::array<WatchedBatch, 2> batches_;
  WatchedBatch& batch_ = batches_[0];
};

TEST_F(BreakerWatchTest, OnlyTheWaitCountsAndNotTheRun) {
  Wait(batch_, Circuit::kWorkers, 0);
  batch_.EndWait(Circuit::kWorkers, At(1));
  watch_.OnClientLeft(batch_, At(300));
  watch_.End(batch_, At(5000));
  EXPECT_EQ(Low(5000).totals.succeeded, 1u);
  EXPECT_EQ(Low(5000).totals.failed(), 0u);
}

TEST_F(BreakerWatchTest, AHungWaitFailsOnceAndOpensOnlyItsCircuit) {
  OpenLog();
  EXPECT_EQ(Low(403).totals.failures, (Failures{0, 2, 0}));
  EXPECT_EQ(shed_, Priority::kLow);
  EXPECT_FALSE(breaker_.Admit(Circuit::kLog, Priority::kLow, batch_));
  EXPECT_TRUE(breaker_.Admit(Circuit::kWorkers, Priority::kLow, batch_));
  EXPECT_TRUE(breaker_.Admit(Circuit::kLog, Priority::kNormal, batch_));
}

TEST_F(BreakerWatchTest, AClientThatLeavesFailsOnlyAfterWaiting) {
  for (WatchedBatch& batch : batches_) Wait(batch, Circuit::kLog, 0);
  watch_.OnClientLeft(batches_[0], At(200));
  watch_.OnClientLeft(batches_[1], At(300));
  EXPECT_EQ(Low(300).totals.failures, (Failures{0, 0, 1}));
}

TEST_F(BreakerWatchTest, AWaitThatSpansAFailoverDoesNotCount) {
  for (WatchedBatch& batch : batches_) Wait(batch, Circuit::kLog, 0);
  has_leader_ = false;
  watch_.OnClientLeft(batches_[0], At(300));
  has_leader_ = true;
  EXPECT_EQ(Low(500).totals.requests(), 0u);
}

TEST_F(BreakerWatchTest, AProbeThatDoesNotWaitGivesUpItsPlace) {
  OpenLog();
  ASSERT_EQ(Low(1000).state, BreakerState::kHalfOpen);
  watch_.Begin(batches_[1], Priority::kLow, At(1000));
  ASSERT_TRUE(breaker_.Admit(Circuit::kLog, Priority::kLow, batches_[1]));
  EXPECT_FALSE(breaker_.Admit(Circuit::kLog, Priority::kLow, batch_));
  watch_.Sweep(At(1100));
  ASSERT_TRUE(breaker_.Admit(Circuit::kLog, Priority::kLow, batch_));
  Wait(batch_, Circuit::kLog, 1100);
  Finish(batch_, Circuit::kLog, 1101);
  EXPECT_TRUE(breaker_.all_closed());
}

TEST_F(BreakerWatchTest, AStallHoldsTheLogOpenUntilItEnds) {
  stalled_ = true;
  for (int64_t ms = 0; ms < 2000; ms += 100) EXPECT_EQ(Low(ms).state, BreakerState::kOpen);
  EXPECT_EQ(Low(2000).opened, 1u);
  EXPECT_EQ(shed_, Priority::kHigh);
  stalled_ = false;
  EXPECT_TRUE(breaker_.Admit(Circuit::kLog, Priority::kLow, batch_));
  EXPECT_TRUE(breaker_.all_closed());
}

}  // namespace
}  // namespace kiwi::request
