#include "base/runtime/runtime.h"

#include <gtest/gtest.h>

#include <string>
#include <thread>

#include "base/runtime/future.h"
#include "testing/manual_clock.h"
#include "testing/simulation.h"

namespace kiwi::runtime {
namespace {

TEST(Backoff, DoublesUpToItsLimit) {
  Backoff backoff(10ms, 50ms);
  for (const int64_t ms : {10, 20, 40, 50, 50}) EXPECT_EQ(backoff.NextMs(), ms);
}

TEST(Deadline, PollEndsByTheRuntimesClock) {
  ManualClock clock(0);
  const Runtime runtime(&clock);
  int calls = 0;
  EXPECT_FALSE(runtime.After(3min).Poll([&] {
    if (++calls > 1) clock.AdvanceMs(60'000);
    return false;
  }));
  EXPECT_EQ(calls, 5);
}

TEST(Deadline, PollSeesWhatWasAppliedAsTheDeadlinePassed) {
  ManualClock clock(0);
  bool applied = false;
  const Runtime runtime(&clock, [&] {
    clock.AdvanceMs(60'000);
    return applied = true;
  });
  EXPECT_TRUE(runtime.After(1s).Poll([&] { return applied; }, {1h, 1h}));
}

TEST(Deadline, PauseEndsAtTheDeadline) {
  const Deadline deadline = System().After(5ms);
  deadline.Pause(1h);
  EXPECT_TRUE(deadline.expired());
  EXPECT_FALSE(deadline.Pause(1h));
}

TEST(Deadline, StopEndsAPause) {
  StopFlag stop{false};
  const Runtime runtime(&SystemClock(), [&stop] { return stop = true; });
  EXPECT_FALSE(runtime.Never(&stop).Pause(1h));
}

TEST(Future, DeliversTheResultOfAnotherThread) {
  Future<Result<int>> future;
  const std::jthread other(future.Completion(), 7);
  EXPECT_EQ(future.Wait(System().Never()).value(), 7);
}

TEST(Future, WaitingThreadAppliesEntries) {
  Future<Status> applied;
  const Runtime runtime(&SystemClock(), [&applied] {
    applied.Completion()({});
    return true;
  });
  EXPECT_TRUE(applied.Wait(runtime.After(1min)).ok());
}

TEST(Future, ExpiredWaitLeavesTheOutcomeOpen) {
  const StopFlag stop{true};
  std::function<void(Status)> complete;
  {
    Future<Status> future;
    complete = future.Completion();
    EXPECT_EQ(future.Wait(System().After(0s)).code(), StatusCode::kUnknownOutcome);
    EXPECT_EQ(future.Wait(System().Never(&stop)).code(), StatusCode::kAborted);
  }
  complete({});
}

TEST(Future, ResultWinsOverAnExpiredDeadline) {
  const StopFlag stop{true};
  Future<Status> future;
  future.Completion()({});
  EXPECT_TRUE(future.Wait(System().After(0s, &stop)).ok());
}

TEST(Future, CallbackGetsAnEarlierOrALaterResult) {
  int sum = 0;
  const auto add = [&sum](const Result<int>& result) { sum += *result; };
  Future<Result<int>> early;
  Future<Result<int>> late;
  early.Completion()(1);
  early.OnReady(add);
  late.OnReady(add);
  EXPECT_EQ(sum, 1);
  late.Completion()(2);
  EXPECT_EQ(sum, 3);
}

// A runtime whose services and timers run on the test's thread.
class SimulatedRuntime : public ::testing::Test {
 protected:
  SimulatedRuntime() { simulation_.Add(&runtime_); }
  void RunFor(Duration time) { runtime_.Never().Pause(time); }

  testing::Simulation simulation_;
  Runtime runtime_{simulation_.clock()};
  std::string trace_;
};

TEST_F(SimulatedRuntime, TimersRunInOrderUnlessCancelled) {
  runtime_.In(30ms, [this] { trace_ += "c"; });
  runtime_.In(10ms, [this] { trace_ += "a"; });
  runtime_.In(10ms, [this] { trace_ += "b"; });
  runtime_.Cancel(runtime_.In(20ms, [this] { trace_ += "x"; }));
  RunFor(25ms);
  EXPECT_EQ(trace_, "ab");
  RunFor(10ms);
  EXPECT_EQ(trace_, "abc");
}

TEST_F(SimulatedRuntime, ServiceTicksByItsPeriodAndWhenWoken) {
  Service service("test", &runtime_, Phase::kBeforeDrain, /*tasks_max=*/1);
  ASSERT_TRUE(service.Start(100ms, [this] { trace_ += "t"; }).ok());
  RunFor(150ms);
  EXPECT_EQ(trace_, "tt");
  EXPECT_TRUE(service.Post([this] { trace_ += "p"; }));
  EXPECT_FALSE(service.Post([this] { trace_ += "x"; }));
  service.WakeAfter(10ms);
  RunFor(20ms);
  EXPECT_EQ(trace_, "ttpt");
}

TEST_F(SimulatedRuntime, ActivityWakesOnlyAnIdleService) {
  Service service("test", &runtime_, Phase::kBeforeDrain);
  ASSERT_TRUE(service.Start(600ms, [&] { trace_ += service.Idle() ? "i" : "b"; }).ok());
  RunFor(100ms);
  service.NoteActivity();
  RunFor(2400ms);
  EXPECT_EQ(trace_, "bbbii");
  service.NoteActivity();
  RunFor(10ms);
  EXPECT_EQ(trace_, "bbbiib");
}

TEST(Runtime, PhaseSignalsAllItsServicesBeforeItJoinsAny) {
  Runtime runtime(&SystemClock());
  Service first("first", &runtime, Phase::kBeforeDrain);
  Service second("second", &runtime, Phase::kBeforeDrain);
  Service later("later", &runtime, Phase::kAfterDrain);
  StopFlag hooked{false};
  runtime.OnStop(Phase::kBeforeDrain, [&] { hooked = second.stopping(); });
  const auto await_hook = [&] { EXPECT_TRUE(System().After(1min).Poll([&] { return !!hooked; })); };
  ASSERT_TRUE(first.StartLoop(await_hook).ok());
  runtime.Stop(Phase::kBeforeDrain);
  EXPECT_TRUE(*runtime.stopping());
  EXPECT_FALSE(later.stopping());
  EXPECT_TRUE(second.Start().ok());
  EXPECT_FALSE(second.started());
}

}  // namespace
}  // namespace kiwi::runtime
