#include "base/scheduler/picker.h"

#include <gtest/gtest.h>

#include <array>

namespace kiwi::scheduler {
namespace {

constexpr PrioritySet kClients =
    SetOf(Priority::kHigh) | SetOf(Priority::kNormal) | SetOf(Priority::kLow);

// Serves `waiting` for ten seconds, and returns the share of each priority.
std::array<double, kPriorityCount> Shares(const SchedulingPolicy& policy, PrioritySet waiting,
                                          int64_t low_turn_ns = kSliceNs) {
  constexpr int64_t kTotalNs = 10'000'000'000;
  Picker picker;
  picker.SetPolicy(policy);
  std::array<double, kPriorityCount> shares = {};
  for (int64_t now = 0; now < kTotalNs;) {
    const Picker::Turn turn = picker.Pick(waiting);
    const int64_t ns = turn.priority == Priority::kLow ? low_turn_ns : kSliceNs;
    picker.Charge(turn, ns, waiting);
    shares[static_cast<size_t>(turn.priority)] += static_cast<double>(ns) / kTotalNs;
    now += ns;
  }
  return shares;
}

TEST(Picker, EveryPriorityGetsItsFloorWhateverTheLengthOfItsTurns) {
  for (const int64_t low_turn_ns : {20'000, 500'000, 30'000'000}) {
    const auto shares = Shares({}, kClients, low_turn_ns);
    EXPECT_NEAR(shares[2], 0.05, 0.005) << low_turn_ns;
    EXPECT_NEAR(shares[4], 0.05, 0.005) << low_turn_ns;
  }
}

TEST(Picker, WithoutAFloorTheOrderIsStrict) {
  EXPECT_EQ(Shares({.floor_percent = 0}, SetOf(Priority::kNormal) | SetOf(Priority::kLow))[4], 0);
}

TEST(Picker, CriticalIsNeverPassed) {
  EXPECT_NEAR(Shares({.weighted = true}, DownTo(Priority::kLow))[0], 1, 1e-6);
}

TEST(Picker, WeightsShareTheTimeAmongThoseThatWait) {
  const auto all = Shares({.weighted = true}, kClients);
  EXPECT_NEAR(all[2], 2.0 / 6, 0.01);
  EXPECT_NEAR(all[4], 1.0 / 6, 0.01);
  EXPECT_NEAR(Shares({.weighted = true}, SetOf(Priority::kHigh) | SetOf(Priority::kLow))[4], 0.25,
              0.01);
}

// Otherwise a read that has run alone for long would not yield to the next urgent task.
TEST(Picker, APriorityEarnsNothingWhileItIsServedAlone) {
  Picker picker;
  picker.Charge(picker.Pick(SetOf(Priority::kLow)), 100 * Picker::kGraceNs, SetOf(Priority::kLow));
  EXPECT_EQ(picker.Pick(kClients).priority, Priority::kHigh);
}

// Otherwise an interrupted Low read would get only one step after each Normal task.
TEST(Picker, ThePriorityWithTheMostCreditIsPromoted) {
  Picker picker;
  picker.SetPolicy({.weighted = true});
  picker.Charge(picker.Promote(Priority::kNormal), 6 * kSliceNs, kClients);
  picker.Charge({.priority = Priority::kHigh}, 15 * kSliceNs, kClients);
  EXPECT_EQ(picker.Pick(kClients).priority, Priority::kLow);
  EXPECT_EQ(picker.Pick(SetOf(Priority::kHigh) | SetOf(Priority::kNormal)).priority,
            Priority::kNormal);
}

TEST(Picker, APriorityIsPassedOverForTheGracePeriodAndSavesNothingWhileIdle) {
  Picker picker;
  picker.Charge(picker.Pick(SetOf(Priority::kHigh)), 100 * Picker::kGraceNs,
                SetOf(Priority::kHigh));
  int64_t waited_ns = 0;
  for (Picker::Turn turn;
       (turn = picker.Pick(SetOf(Priority::kHigh) | SetOf(Priority::kLow))).priority !=
       Priority::kLow;
       waited_ns += kSliceNs)
    picker.Charge(turn, kSliceNs, SetOf(Priority::kHigh) | SetOf(Priority::kLow));
  EXPECT_EQ(waited_ns, Picker::kGraceNs + kSliceNs);
}

// Serves Normal until `priority` gets a turn, and returns how long that took.
int64_t WaitForTurn(Picker& picker, Priority priority) {
  const PrioritySet waiting = SetOf(Priority::kNormal) | SetOf(priority);
  for (int64_t waited_ns = 0;; waited_ns += kSliceNs) {
    const Picker::Turn turn = picker.Pick(waiting);
    picker.Charge(turn, turn.priority == priority ? kSliceNs / 25 : kSliceNs, waiting);
    if (turn.priority == priority) return waited_ns;
  }
}

void ServeAlone(Picker& picker, Priority priority, int64_t ns) {
  picker.Charge(picker.Pick(SetOf(priority)), ns, SetOf(priority));
}

TEST(Picker, AClientThatSendsOneRequestAfterTheOtherWaitsOutTheGraceOnce) {
  Picker picker;
  EXPECT_GT(WaitForTurn(picker, Priority::kLow), Picker::kGraceNs);
  for (const int64_t pause_ns : {kSliceNs, 4 * kSliceNs, 4 * Picker::kGraceNs}) {
    ServeAlone(picker, Priority::kNormal, pause_ns);
    EXPECT_EQ(WaitForTurn(picker, Priority::kLow), 0) << pause_ns;
  }
}

TEST(Picker, TheGraceReturnsAfterTheBurstOrALongPause) {
  Picker picker;
  WaitForTurn(picker, Priority::kLow);
  ServeAlone(picker, Priority::kLow, kSliceNs);
  ServeAlone(picker, Priority::kNormal, Picker::kGraceNs);
  EXPECT_GT(WaitForTurn(picker, Priority::kLow), Picker::kGraceNs);
  ServeAlone(picker, Priority::kNormal, Picker::kKeptNs);
  EXPECT_GT(WaitForTurn(picker, Priority::kLow), Picker::kGraceNs);
}

}  // namespace
}  // namespace kiwi::scheduler
