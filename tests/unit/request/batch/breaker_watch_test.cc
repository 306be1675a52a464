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
    batch.NoteStarted();
    batch.BeginWait(circuit, At(at_ms));
  }
  void Finish(WatchedBatch& batch, Circuit circuit, int64_t at_ms) {
    batch.EndWait(circuit, At(at_ms));
    watch_.End(batch, At(at_ms));
  }
  // The client has asked at time 0.
  void Leave(WatchedBatch& batch, int64_t at_ms) {
    watch_.OnClientLeft(batch, at_ms * kNsPerMs, At(at_ms));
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
      {.circuit = {.min_failures = 2, .probe_count = 1}, .timeout_ms = {0, 400, 400, 0, 400}},
      {.has_leader = [this](int64_t) { return has_leader_; },
       .stalled = [this] { return stalled_; },
       .shed = [this](Priority highest) { shed_ = highest; }}};
  BreakerWatch watch_{&breaker_};
  std::array<WatchedBatch, 2> batches_;
  WatchedBatch& batch_ = batches_[0];
};

TEST_F(BreakerWatchTest, AWaitForInputFailsWhereTheRequestsAheadWait) {
  Wait(batches_[1], Circuit::kWorkers, 900);
  watch_.OnInputWait(batch_, Priority::kLow, 400 * kNsPerMs, /*left=*/false, At(1000));
  watch_.OnInputWait(batch_, Priority::kLow, 401 * kNsPerMs, /*left=*/false, At(1000));
  watch_.OnInputWait(batch_, Priority::kLow, 100 * kNsPerMs, /*left=*/true, At(1000));
  EXPECT_EQ(Low(1000).totals.failures, (Failures{0, 1, 1}));
  watch_.OnInputWait(batch_, Priority::kLow, 401 * kNsPerMs, /*left=*/false, At(1000));
  EXPECT_EQ(Low(1000).states[Circuit::kWorkers], BreakerState::kOpen);
  EXPECT_EQ(Low(1000).states[Circuit::kLog], BreakerState::kClosed);
}

TEST_F(BreakerWatchTest, OnlyTheWaitCountsAndNotTheRun) {
  Wait(batch_, Circuit::kWorkers, 0);
  batch_.EndWait(Circuit::kWorkers, At(1));
  Leave(batch_, 300);
  watch_.End(batch_, At(5000));
  EXPECT_EQ(Low(5000).totals.succeeded, 1u);
  EXPECT_EQ(Low(5000).totals.failed(), 0u);
}

TEST_F(BreakerWatchTest, AUserThatHasSteppedBackMeanwhileFailsAtHeavy) {
  const std::atomic<bool> steps_back{true};
  for (WatchedBatch& batch : batches_) {
    batch.user_steps_back = &steps_back;
    watch_.Begin(batch, Priority::kNormal, At(0));
    batch.BeginWait(Circuit::kLog, At(0));
  }
  watch_.Sweep(At(401));
  watch_.Sweep(At(402));
  EXPECT_TRUE(breaker_.Refuses(Priority::kHeavy));
  EXPECT_FALSE(breaker_.Refuses(Priority::kNormal));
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
  Leave(batches_[0], 200);
  Leave(batches_[1], 300);
  EXPECT_EQ(Low(300).totals.failures, (Failures{0, 0, 1}));
}

TEST_F(BreakerWatchTest, AShortTimeoutCountsOnlyWhileTheLogIsSlow) {
  for (WatchedBatch& batch : batches_) Wait(batch, Circuit::kLog, 0);
  Leave(batches_[0], 100);
  EXPECT_EQ(Low(100).totals.failed(), 0u);
  Finish(batches_[0], Circuit::kLog, 300);
  Wait(batch_, Circuit::kLog, 300);
  watch_.OnClientLeft(batch_, 100 * kNsPerMs, At(400));
  EXPECT_EQ(Low(400).totals.failures, (Failures{0, 0, 1}));
}

TEST_F(BreakerWatchTest, AWaitForTheLoopOrOneThatHasJustEndedCountsToo) {
  watch_.Begin(batches_[0], Priority::kLow, At(0));
  Wait(batches_[1], Circuit::kWorkers, 0);
  batches_[1].EndWait(Circuit::kWorkers, At(90));
  for (WatchedBatch& batch : batches_) Leave(batch, 100);
  EXPECT_EQ(Low(100).totals.failures, (Failures{0, 0, 2}));
}

TEST_F(BreakerWatchTest, AProbeThatRunsForLongStillCounts) {
  OpenLog();
  ASSERT_EQ(Low(1000).state, BreakerState::kHalfOpen);
  ASSERT_TRUE(breaker_.Admit(Circuit::kLog, Priority::kLow, batch_));
  Wait(batch_, Circuit::kLog, 1000);
  batch_.EndWait(Circuit::kLog, At(1010));
  watch_.Sweep(At(1100));
  EXPECT_EQ(Low(2100).state, BreakerState::kClosed);
  EXPECT_EQ(breaker_.Status(At(2100)).transitions.back().cause,
            scheduler::BreakerCause::kProbesPassed);
}

TEST_F(BreakerWatchTest, AProbeThatRunsBeyondItsTimeoutLowersTheLimitButIsNoFailure) {
  OpenLog();
  ASSERT_EQ(Low(1000).state, BreakerState::kHalfOpen);
  ASSERT_TRUE(breaker_.Admit(Circuit::kLog, Priority::kLow, batch_));
  Wait(batch_, Circuit::kLog, 1000);
  batch_.EndWait(Circuit::kLog, At(1010));
  watch_.Sweep(At(1100));
  watch_.OnClientLeft(batch_, 200 * kNsPerMs, At(1200));
  EXPECT_EQ(Low(1200).totals.failures, (Failures{0, 2, 0}));
  EXPECT_EQ(breaker_.Status(At(1200)).transitions.back().cause, scheduler::BreakerCause::kNoQueue);
}

TEST_F(BreakerWatchTest, AWaitThatSpansAFailoverDoesNotCount) {
  for (WatchedBatch& batch : batches_) Wait(batch, Circuit::kLog, 0);
  has_leader_ = false;
  Leave(batches_[0], 300);
  has_leader_ = true;
  EXPECT_EQ(Low(500).totals.requests(), 0u);
}

TEST_F(BreakerWatchTest, AProbeThatDoesNotWaitGivesUpItsPlace) {
  OpenLog();
  ASSERT_EQ(Low(1000).state, BreakerState::kHalfOpen);
  watch_.Begin(batches_[1], Priority::kLow, At(1000));
  ASSERT_TRUE(breaker_.Admit(Circuit::kLog, Priority::kLow, batches_[1]));
  EXPECT_FALSE(breaker_.Admit(Circuit::kLog, Priority::kLow, batch_));
  batches_[1].NoteStarted();
  watch_.Sweep(At(1100));
  ASSERT_TRUE(breaker_.Admit(Circuit::kLog, Priority::kLow, batch_));
  Wait(batch_, Circuit::kLog, 1100);
  Finish(batch_, Circuit::kLog, 1101);
  watch_.Sweep(At(2000));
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
