// Tests the replicated clock on nodes whose wall clocks jump and disagree.
#include "raft/node/entry_clock.h"

#include <gtest/gtest.h>

#include <vector>

#include "testing/manual_clock.h"

namespace kiwi::raft {
namespace {

constexpr int64_t kHourMs = 3'600'000;
constexpr int64_t kDayMs = 24 * kHourMs;
constexpr int64_t kStartMs = 100 * kDayMs;

EntryTime Stamped(EntryClock& clock) {
  const EntryTime stamp = clock.Stamp();
  clock.Observe(stamp);
  return stamp;
}

TEST(EntryClock, AppliedTimeIsLastAppliedStamp) {
  ManualClock machine(kStartMs);
  EntryClock clock(&machine, {});
  clock.BeginLeading();
  const EntryTime stamp = clock.Stamp();
  EXPECT_EQ(stamp, (EntryTime{kStartMs, 0}));
  EXPECT_EQ(clock.applied().now_ms, 0) << "composed, not applied";
  clock.Observe(stamp);
  machine.AdvanceMs(500);
  EXPECT_EQ(clock.applied().now_ms, kStartMs);
  EXPECT_EQ(clock.WallMs(), kStartMs + 500) << "runs on between entries";
}

TEST(EntryClock, OlderStampDoesNotMoveClockBack) {
  ManualClock machine(1000);
  EntryClock clock(&machine, {});
  clock.Observe({.now_ms = 2000});
  clock.Observe({.now_ms = 1500});
  EXPECT_EQ(clock.applied().now_ms, 2000);
  EXPECT_EQ(clock.WallMs(), 2000);
}

TEST(EntryClock, SettingWallClockChangesOnlyOffset) {
  ManualClock machine(kStartMs);
  EntryClock clock(&machine, {});
  clock.BeginLeading();
  Stamped(clock);
  for (const int64_t set_ms : {kDayMs, -kDayMs, -kDayMs, kDayMs}) {
    machine.SetWallForwardMs(set_ms);
    EXPECT_TRUE(clock.WallClockWasSet());
    machine.AdvanceMs(10);
    const EntryTime before = clock.applied();
    EXPECT_EQ(Stamped(clock), (EntryTime{before.now_ms + 10, before.unix_offset_ms + set_ms}));
    EXPECT_FALSE(clock.WallClockWasSet());
    EXPECT_EQ(clock.UnixUs(), machine.WallUs());
  }
}

TEST(EntryClock, OffsetDoesNotFollowSmallDifferences) {
  ManualClock machine(kStartMs);
  EntryClock clock(&machine, {});
  clock.BeginLeading();
  for (int i = 0; i < 10; ++i) {
    machine.SetWallForwardMs(i % 2 == 0 ? 50 : -50);
    EXPECT_EQ(Stamped(clock).unix_offset_ms, 0);
  }
}

// --- After all nodes were stopped ---

struct Restart {
  const char* what;
  int64_t wall_set_ms;  // while all nodes were stopped
  int64_t stopped_ms;
  EntryTime first;  // first new entry, relative to the last old one
};

TEST(EntryClock, AdvancesWithWallClockWhileStopped) {
  for (const Restart& restart : {
           Restart{"right clock", 0, kHourMs, {kHourMs, 0}},
           Restart{"a day back", -kDayMs, kHourMs, {0, kHourMs - kDayMs}},
           Restart{"a day ahead", kDayMs, kHourMs, {kHourMs + kDayMs, 0}},
       }) {
    ManualClock machine(kStartMs);
    EntryClock before(&machine, {});
    before.BeginLeading();
    const EntryTime last = Stamped(before);
    machine.SetWallForwardMs(restart.wall_set_ms);
    machine.AdvanceMs(restart.stopped_ms);
    EntryClock after(&machine, last);
    after.BeginLeading();
    EXPECT_EQ(Stamped(after).now_ms - last.now_ms, restart.first.now_ms) << restart.what;
    EXPECT_EQ(after.applied().unix_offset_ms, restart.first.unix_offset_ms) << restart.what;
    machine.AdvanceMs(500);
    EXPECT_EQ(Stamped(after).now_ms - last.now_ms, restart.first.now_ms + 500) << "at normal speed";
  }
}

// A wall clock that was ahead for one write must neither stop time nor make it jump.
TEST(EntryClock, RunsAtNormalSpeedAfterClockWasAhead) {
  ManualClock machine(kStartMs);
  EntryClock before(&machine, {});
  before.BeginLeading();
  machine.SetWallForwardMs(kDayMs);
  const EntryTime last = Stamped(before);
  machine.SetWallForwardMs(-kDayMs);
  EntryClock after(&machine, last);
  after.BeginLeading();
  machine.AdvanceMs(700);
  EXPECT_EQ(Stamped(after), (EntryTime{kStartMs + 700, 0}));
}

// A new leader takes the last entries of earlier terms into account.
TEST(EntryClock, NewLeaderContinuesFromLastAppliedEntry) {
  ManualClock machine(kStartMs);
  EntryClock clock(&machine, {.now_ms = kStartMs - kDayMs, .unix_offset_ms = -kHourMs});
  clock.Observe({.now_ms = kStartMs - kHourMs, .unix_offset_ms = 0});
  clock.BeginLeading();
  EXPECT_EQ(clock.Stamp(), (EntryTime{kStartMs, 0}));
}

// --- In a cluster ---

// Expiring a key early would lose data.
TEST(EntryClock, NextLeaderContinuesFromBroadcastTime) {
  ManualClock first_machine(kStartMs);
  for (const int64_t skew_ms : {2 * kHourMs, -2 * kHourMs}) {
    ManualClock second_machine(7);
    second_machine.SetWallForwardMs(first_machine.WallMs() - 7 + skew_ms);
    EntryClock first(&first_machine, {});
    EntryClock second(&second_machine, {});
    first.BeginLeading();
    const EntryTime last = Stamped(first);
    second.Observe(last);
    second.Heard(first.WallUs());
    first_machine.AdvanceMs(500);
    second_machine.AdvanceMs(500);
    second.BeginLeading();
    EXPECT_EQ(second.Stamp(), (EntryTime{last.now_ms + 500, skew_ms}))
        << "both count half a second";
  }
}

TEST(EntryClock, FastMemberClockIsCorrected) {
  ManualClock leader_machine(kStartMs);
  ManualClock fast_machine(kStartMs);
  EntryClock leader(&leader_machine, {});
  EntryClock fast(&fast_machine, {});
  leader.BeginLeading();
  for (int i = 0; i < 1000; ++i) {
    fast.Heard(leader.Announce());
    leader_machine.AdvanceMs(100);
    fast_machine.AdvanceMs(109);
  }
  EXPECT_LE(fast.WallMs() - leader.WallMs(), 10) << "what it gained since it last heard";
  fast_machine.AdvanceMs(1000);
  fast.Heard(leader.WallUs());
  EXPECT_GT(fast.WallMs(), leader.WallMs() + 400) << "followed back by half the time at most";
}

class FineClock final : public Clock {
 public:
  int64_t WallMs() override { return WallUs() / 1000; }
  int64_t WallUs() override { return now_us_; }
  int64_t MonotonicNs() override {
    now_us_ += delay_us_;
    return now_us_ * 1000;
  }
  void AdvanceUs(int64_t us) { now_us_ += us; }
  // Lets time pass before each reading of the monotonic clock, as if the thread were interrupted.
  void SetDelayUs(int64_t us) { delay_us_ = us; }

 private:
  int64_t now_us_ = kStartMs * 1000;
  int64_t delay_us_ = 0;
};

// With times rounded to milliseconds, PTTL would soon exceed what PEXPIREAT had set.
TEST(EntryClock, LeaderLosesNoTimeToRounding) {
  FineClock machine;
  EntryClock leader(&machine, {});
  leader.BeginLeading();
  for (int i = 0; i < 100; ++i) {
    machine.AdvanceUs(500'999);
    leader.Announce();
  }
  EXPECT_EQ(leader.WallUs(), machine.WallUs());
}

TEST(EntryClock, InterruptedBroadcastDoesNotSetLeaderBack) {
  FineClock machine;
  EntryClock leader(&machine, {});
  leader.BeginLeading();
  machine.AdvanceUs(500'000);
  machine.SetDelayUs(20'000);
  leader.Announce();
  machine.SetDelayUs(0);
  EXPECT_EQ(leader.WallUs(), machine.WallUs());
}

// A leader whose wall clock is ahead sets a key. The next leader's clock is an hour behind, and it
// was never told the time.
TEST(EntryClock, ExpiredKeyStaysExpiredAfterFailover) {
  ManualClock ahead(kStartMs + kHourMs);
  ManualClock behind(kStartMs);
  EntryClock first(&ahead, {});
  EntryClock second(&behind, {});
  const auto replicate = [&](const EntryTime& stamp) {
    first.Observe(stamp);
    second.Observe(stamp);
  };
  first.BeginLeading();
  replicate(first.Stamp());
  const int64_t expire_at_ms = first.applied().now_ms + 100;
  ahead.AdvanceMs(150);
  EXPECT_LT(first.applied().now_ms, expire_at_ms) << "a read would find it due, and asks the log";
  replicate(first.Stamp());
  ASSERT_GE(first.applied().now_ms, expire_at_ms) << "the client sees it gone";

  EXPECT_GE(second.applied().now_ms, expire_at_ms) << "a read of the new leader";
  second.BeginLeading();
  behind.AdvanceMs(20);
  const EntryTime stamp = second.Stamp();
  EXPECT_EQ(stamp.now_ms, first.applied().now_ms + 20) << "a write of the new leader";
  replicate(stamp);
  EXPECT_EQ(first.applied(), second.applied());
}

}  // namespace
}  // namespace kiwi::raft
