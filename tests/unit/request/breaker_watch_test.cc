#include <gtest/gtest.h>

#include <array>
#include <vector>

#include "request/breaker.h"

namespace kiwi::request {
namespace {

using scheduler::BreakerState;
using scheduler::FailureKind;
using scheduler::Priority;
constexpr int64_t kNsPerMs = 1'000'000;

BreakerSettings Settings() {
  BreakerSettings settings;
  settings.circuit = {.window_ms = 1000,
                      .min_failures = 3,
                      .failure_percent = 50,
                      .open_ms = 500,
                      .probe_count = 1};
  settings.timeout_ms = {0, 400, 200, 100};
  return settings;
}

TEST(BreakerLimits, QueueDeadlineIsHalfOfTimeoutUnlessSet) {
  BreakerSettings settings = Settings();
  Breaker breaker(settings);
  EXPECT_EQ(breaker.queue_deadline_ns(scheduler::Priority::kLow), 50 * kNsPerMs);
  settings.timeout_ms = {0, 400, 600, 100};
  settings.queue_deadline_ms = {0, 0, 0, 70};
  breaker.SetSettings(settings, 0);
  EXPECT_EQ(breaker.queue_deadline_ns(scheduler::Priority::kNormal), 300 * kNsPerMs);
  EXPECT_EQ(breaker.queue_deadline_ns(scheduler::Priority::kLow), 70 * kNsPerMs);
}

class BreakerWatchTest : public ::testing::Test {
 protected:
  void Begin(WatchedBatch& batch, Priority level, int64_t at_ms) {
    batch.since_ns = at_ms * kNsPerMs;
    batch.level = level;
    watch_.Begin(batch);
  }
  void End(WatchedBatch& batch, BatchEnd end, int64_t at_ms) {
    watch_.End(batch, end, at_ms * kNsPerMs);
  }
  scheduler::BreakerCounts Totals(Priority level, int64_t at_ms) {
    watch_.Sweep(at_ms * kNsPerMs);
    return breaker_.Status(at_ms * kNsPerMs).levels[static_cast<size_t>(level)].totals;
  }
  BreakerState State(Priority level) {
    return breaker_.Status(0).levels[static_cast<size_t>(level)].state;
  }

  Breaker breaker_{Settings()};
  BreakerWatch watch_{&breaker_};
};

TEST_F(BreakerWatchTest, CountsOutcomesByKind) {
  struct Row {
    BatchEnd end;
    int64_t after_ms;
    uint64_t succeeded;
    std::array<uint64_t, scheduler::kFailureKinds> failures;  // storage, timeout, queue
  };
  const std::vector<Row> table = {
      {BatchEnd::kDone, 100, 1, {0, 0, 0}},          {BatchEnd::kDone, 101, 0, {0, 1, 0}},
      {BatchEnd::kStorageError, 1, 0, {1, 0, 0}},    {BatchEnd::kStorageError, 101, 0, {1, 0, 0}},
      {BatchEnd::kQueuedTooLong, 50, 0, {0, 0, 1}},  {BatchEnd::kQueuedTooLong, 101, 0, {0, 1, 0}},
      {BatchEnd::kProvedNothing, 101, 0, {0, 0, 0}},
  };
  for (const Row& row : table) {
    SCOPED_TRACE(static_cast<int>(row.end) * 1000 + row.after_ms);
    Breaker breaker(Settings());
    BreakerWatch watch(&breaker);
    WatchedBatch batch{.since_ns = 1000 * kNsPerMs, .level = Priority::kLow};
    watch.Begin(batch);
    watch.End(batch, row.end, (1000 + row.after_ms) * kNsPerMs);
    EXPECT_FALSE(batch.watched());
    watch.Sweep(1200 * kNsPerMs);
    const auto totals = breaker.Status(0).levels[static_cast<size_t>(Priority::kLow)].totals;
    EXPECT_EQ(totals.succeeded, row.succeeded);
    EXPECT_EQ(totals.failures, row.failures);
  }
}

TEST_F(BreakerWatchTest, HungBatchFailsOnceAtTimeout) {
  std::vector<WatchedBatch> batches(4);
  for (size_t i = 0; i < 3; ++i) Begin(batches[i], Priority::kLow, 1000);
  Begin(batches[3], Priority::kNormal, 1000);
  EXPECT_EQ(Totals(Priority::kLow, 1100).requests(), 0U);
  EXPECT_EQ(State(Priority::kLow), BreakerState::kClosed);
  EXPECT_EQ(Totals(Priority::kLow, 1101).failed(), 3U);
  EXPECT_EQ(State(Priority::kLow), BreakerState::kOpen) << "although nothing has ended";
  EXPECT_EQ(Totals(Priority::kNormal, 1101).requests(), 0U) << "its time-out is longer";
  for (auto& batch : batches) End(batch, BatchEnd::kDone, 1150);
  EXPECT_EQ(Totals(Priority::kLow, 1200).requests(), 3U) << "its end is not counted again";
  EXPECT_EQ(Totals(Priority::kNormal, 1200).succeeded, 1U);
}

TEST_F(BreakerWatchTest, BatchesMayEndInAnyOrder) {
  std::vector<WatchedBatch> batches(5);
  for (size_t i = 0; i < 5; ++i) Begin(batches[i], Priority::kLow, 1000 + static_cast<int64_t>(i));
  End(batches[2], BatchEnd::kDone, 1010);
  End(batches[0], BatchEnd::kDone, 1010);
  End(batches[4], BatchEnd::kDone, 1010);
  EXPECT_EQ(Totals(Priority::kLow, 1102).failed(), 1U) << "the second alone is over its time";
  End(batches[3], BatchEnd::kDone, 1102);
  EXPECT_EQ(Totals(Priority::kLow, 1102).succeeded, 4U);
}

TEST_F(BreakerWatchTest, HungProbeReopensAndFinishedProbeCloses) {
  std::vector<WatchedBatch> batches(3);
  for (auto& batch : batches) Begin(batch, Priority::kLow, 1000);
  watch_.Sweep(1101 * kNsPerMs);
  ASSERT_TRUE(breaker_.IsOpen(Priority::kLow));
  watch_.Sweep(1601 * kNsPerMs);
  ASSERT_EQ(State(Priority::kLow), BreakerState::kHalfOpen);
  ASSERT_FALSE(breaker_.IsOpen(Priority::kLow));
  WatchedBatch probe;
  Begin(probe, Priority::kLow, 1601);
  probe.probe = breaker_.Admit(Priority::kLow, true, 1601 * kNsPerMs).probe;
  ASSERT_NE(probe.probe, 0U);
  watch_.Sweep(1702 * kNsPerMs);
  EXPECT_EQ(State(Priority::kLow), BreakerState::kOpen);

  watch_.Sweep(2300 * kNsPerMs);
  Begin(probe, Priority::kLow, 2300);
  probe.probe = breaker_.Admit(Priority::kLow, true, 2300 * kNsPerMs).probe;
  End(probe, BatchEnd::kDone, 2310);
  EXPECT_EQ(State(Priority::kLow), BreakerState::kClosed);
  EXPECT_TRUE(breaker_.all_closed());
}

TEST_F(BreakerWatchTest, IgnoresEndOfUnwatchedBatch) {
  WatchedBatch batch;
  End(batch, BatchEnd::kStorageError, 1000);
  EXPECT_EQ(Totals(Priority::kNormal, 1000).requests(), 0U);
}

}  // namespace
}  // namespace kiwi::request
