#include "base/scheduler/circuit_breaker.h"

#include <gtest/gtest.h>

#include <string>
#include <utility>
#include <vector>

#include "base/random.h"

namespace kiwi::scheduler {
namespace {

using Verdict = CircuitBreaker::Verdict;
using ProbeResult = CircuitBreaker::ProbeResult;
constexpr auto kClosed = BreakerState::kClosed;
constexpr auto kOpen = BreakerState::kOpen;
constexpr auto kHalfOpen = BreakerState::kHalfOpen;
constexpr auto kCritical = Priority::kCritical;
constexpr auto kHigh = Priority::kHigh;
constexpr auto kNormal = Priority::kNormal;
constexpr auto kLow = Priority::kLow;

BreakerOptions Options() {
  return {.window_ms = 1000,
          .min_failures = 10,
          .failure_percent = 50,
          .open_ms = 500,
          .probe_count = 3};
}

BreakerCounts Counts(uint64_t succeeded, uint64_t failed) {
  BreakerCounts counts{.succeeded = succeeded};
  counts.failures[static_cast<size_t>(FailureKind::kTimeout)] = failed;
  return counts;
}

// The states of high, normal and low: "c", "o" or "h" each.
std::string States(const CircuitBreaker& breaker) {
  std::string states;
  for (const Priority level : {kHigh, kNormal, kLow}) {
    states += BreakerStateName(breaker.state(level))[0];
  }
  return states;
}

Verdict Ask(CircuitBreaker& breaker, Priority level, int64_t now_ms) {
  return breaker.Admit(level, true, now_ms).verdict;
}

void OpenLow(CircuitBreaker& breaker, int64_t now_ms) {
  breaker.Record(kLow, Counts(0, 10), now_ms);
  ASSERT_EQ(States(breaker), "cco");
}

TEST(CircuitBreaker, FailuresOfHeavyOpenOnlyItAndLow) {
  CircuitBreaker breaker(Options());
  breaker.Record(Priority::kHeavy, Counts(0, 99), 0);
  EXPECT_EQ(breaker.state(Priority::kHeavy), kOpen);
  EXPECT_EQ(States(breaker), "cco");
}

TEST(CircuitBreaker, ForgivingClosesOneLevelUnlessTheLogIsStalled) {
  CircuitBreaker breaker(Options());
  breaker.Record(kNormal, Counts(0, 10), 0);
  breaker.Forgive(kNormal, 1);
  breaker.Tick(200);
  EXPECT_EQ(States(breaker), "cco");
  breaker.HoldOpen(300);
  breaker.Forgive(kNormal, 301);
  EXPECT_EQ(States(breaker), "ooo");
}

TEST(CircuitBreaker, OpensAsTableSays) {
  struct Row {
    std::string what;
    struct {
      BreakerCounts high, normal, low;
    } counts;
    std::string states;
  };
  const std::vector<Row> table = {
      {"nothing happened", {}, "ccc"},
      {"all succeed", {Counts(99, 0), Counts(99, 0), Counts(99, 0)}, "ccc"},
      {"failures of low open low alone", {{}, {}, Counts(0, 10)}, "cco"},
      {"failures of normal open normal and low", {{}, Counts(0, 10), {}}, "coo"},
      {"failures of high open all three", {Counts(0, 10), {}, {}}, "ooo"},
      {"one failure too few", {Counts(0, 9), {}, {}}, "ccc"},
      {"enough failures, but too small a part", {{}, {}, Counts(11, 10)}, "ccc"},
      {"half of them is enough", {{}, {}, Counts(10, 10)}, "cco"},
      {"a well level below is opened as well", {{}, Counts(0, 10), Counts(999, 0)}, "coo"},
      {"a well level above stays closed", {{}, Counts(999, 0), Counts(0, 10)}, "cco"},
      {"failures of the level above count for low", {{}, Counts(0, 5), Counts(0, 5)}, "cco"},
      {"so do those of all above", {Counts(0, 4), Counts(0, 3), Counts(0, 3)}, "cco"},
      {"of high for normal", {Counts(0, 5), Counts(0, 5), {}}, "coo"},
      {"with their successes", {{}, Counts(999, 9), Counts(0, 9)}, "ccc"},
      {"failures below do not count above", {Counts(0, 1), {}, Counts(0, 999)}, "cco"},
  };
  for (const Row& row : table) {
    SCOPED_TRACE(row.what);
    CircuitBreaker breaker(Options());
    breaker.Record(kLow, row.counts.low, 100);
    breaker.Record(kNormal, row.counts.normal, 100);
    breaker.Record(kHigh, row.counts.high, 100);
    breaker.Tick(100);
    EXPECT_EQ(States(breaker), row.states);
  }
}

TEST(CircuitBreaker, ClientsThatLeaveTogetherOpenNothing) {
  CircuitBreaker breaker(Options());
  const BreakerCounts left = {.failures = {0, 0, 100}};
  breaker.Record(kLow, left, 0);
  breaker.Record(kLow, left, 100);
  EXPECT_EQ(States(breaker), "ccc");
  breaker.Record(kLow, left, 200);
  EXPECT_EQ(States(breaker), "cco");
}

TEST(CircuitBreaker, CriticalNeverOpens) {
  CircuitBreaker breaker(Options());
  breaker.Record(kCritical, Counts(0, 1000), 100);
  breaker.Record(kHigh, Counts(0, 1000), 100);
  EXPECT_EQ(States(breaker), "ooo");
  EXPECT_EQ(breaker.state(kCritical), kClosed);
  EXPECT_EQ(Ask(breaker, kCritical, 101), Verdict::kAdmitted);
  EXPECT_EQ(breaker.totals(kCritical).failed(), 1000U);
}

TEST(CircuitBreaker, KindsOfFailureAddUp) {
  CircuitBreaker breaker(Options());
  BreakerCounts counts;
  for (int i = 0; i < 4; ++i) counts.Fail(FailureKind::kStorage);
  for (int i = 0; i < 6; ++i) counts.Fail(FailureKind::kTimeout);
  breaker.Record(kLow, counts, 100);
  EXPECT_EQ(breaker.state(kLow), kOpen);
}

TEST(CircuitBreaker, FailuresOutsideTheWindowAreForgotten) {
  CircuitBreaker breaker(Options());
  breaker.Record(kLow, Counts(0, 9), 100);
  breaker.Record(kLow, Counts(0, 0), 1000);
  EXPECT_EQ(breaker.InWindow(kLow).failed(), 9U) << "just inside";
  breaker.Record(kLow, Counts(0, 1), 1100);
  EXPECT_EQ(breaker.InWindow(kLow).failed(), 1U);
  EXPECT_EQ(breaker.state(kLow), kClosed);
  breaker.Tick(9000);
  EXPECT_EQ(breaker.InWindow(kLow).requests(), 0U) << "a window without requests is empty";
}

TEST(CircuitBreaker, OnlyOpenLevelRefuses) {
  CircuitBreaker breaker(Options());
  OpenLow(breaker, 100);
  EXPECT_EQ(Ask(breaker, kLow, 599), Verdict::kRefused);
  EXPECT_EQ(Ask(breaker, kNormal, 599), Verdict::kAdmitted);
  EXPECT_EQ(Ask(breaker, kHigh, 599), Verdict::kAdmitted);
}

TEST(CircuitBreaker, SuccessfulProbesCloseBreaker) {
  CircuitBreaker breaker(Options());
  OpenLow(breaker, 100);
  std::vector<CircuitBreaker::Admission> probes;
  for (int i = 0; i < 3; ++i) {
    probes.push_back(breaker.Admit(kLow, true, 600));
    EXPECT_EQ(probes.back().verdict, Verdict::kProbe);
    EXPECT_EQ(breaker.state(kLow), kHalfOpen);
  }
  EXPECT_EQ(Ask(breaker, kLow, 601), Verdict::kRefused) << "probes are counted";
  for (const auto& probe : probes)
    breaker.EndProbe(kLow, probe.probe, ProbeResult::kSucceeded, 610);
  EXPECT_EQ(Ask(breaker, kLow, 1600), Verdict::kProbe) << "the last refusal is in the window";
  EXPECT_EQ(Ask(breaker, kLow, 1601), Verdict::kAdmitted);
  EXPECT_EQ(breaker.transitions().back().cause, BreakerCause::kProbesPassed);
  OpenLow(breaker, 1800);
}

// Fills the limit of Low, ends all probes with `result`, and returns their number.
size_t Probe(CircuitBreaker& breaker, ProbeResult result, int64_t now_ms) {
  std::vector<uint64_t> probes;
  while (const uint64_t probe = breaker.Admit(kLow, true, now_ms).probe) probes.push_back(probe);
  for (const uint64_t probe : probes) breaker.EndProbe(kLow, probe, result, now_ms);
  return probes.size();
}

TEST(CircuitBreaker, TheLimitGrowsWithSuccessesAndShrinksWithFailures) {
  CircuitBreaker breaker(Options());
  OpenLow(breaker, 100);
  while (Probe(breaker, ProbeResult::kSucceeded, 600) < 100) {
  }
  const size_t limit = Probe(breaker, ProbeResult::kFailed, 600);
  EXPECT_NEAR(Probe(breaker, ProbeResult::kProvedNothing, 600), 0.5 * limit, 1);
  while (breaker.state(kLow) == kHalfOpen) Probe(breaker, ProbeResult::kFailed, 600);
  EXPECT_EQ(breaker.state(kLow), kOpen);
}

TEST(CircuitBreaker, TheLimitShrinksWhileOneProbeInTenFails) {
  CircuitBreaker breaker(Options());
  OpenLow(breaker, 100);
  while (Probe(breaker, ProbeResult::kSucceeded, 600) < 100) {
  }
  const size_t before = Probe(breaker, ProbeResult::kProvedNothing, 600);
  for (int request = 1; request <= 1000; ++request) {
    breaker.EndProbe(kLow, breaker.Admit(kLow, true, 600).probe,
                     request % 10 == 0 ? ProbeResult::kFailed : ProbeResult::kSucceeded, 600);
  }
  EXPECT_LT(Probe(breaker, ProbeResult::kProvedNothing, 600), before);
}

TEST(CircuitBreaker, TheLimitStopsGrowingOnceItRefusesNobody) {
  CircuitBreaker breaker(Options());
  OpenLow(breaker, 100);
  for (int64_t now_ms = 600; now_ms < 60'000; now_ms += 10) {
    const ProbeResult result = now_ms % 900 == 0 ? ProbeResult::kFailed : ProbeResult::kSucceeded;
    breaker.EndProbe(kLow, breaker.Admit(kLow, true, now_ms).probe, result, now_ms);
  }
  EXPECT_LT(Probe(breaker, ProbeResult::kProvedNothing, 60'000), 20U);
}

TEST(CircuitBreaker, ClosesDespiteATrickleOfFailures) {
  for (const int64_t one_in : {4, 50}) {
    CircuitBreaker breaker(Options());
    OpenLow(breaker, 100);
    for (int64_t request = 1; request < 240; ++request) {
      const int64_t now_ms = 600 + 10 * request;
      const bool fails = request % one_in == 0;
      breaker.EndProbe(kLow, breaker.Admit(kLow, true, now_ms).probe,
                       fails ? ProbeResult::kFailed : ProbeResult::kSucceeded, now_ms);
      breaker.Record(kLow, fails ? Counts(0, 1) : Counts(1, 0), now_ms);
    }
    EXPECT_EQ(breaker.state(kLow) == kClosed, one_in == 50);
  }
}

TEST(CircuitBreaker, ClosesIfClientsLeaveWithoutAQueue) {
  CircuitBreaker breaker(Options());
  OpenLow(breaker, 100);
  while (Probe(breaker, ProbeResult::kLate, 600) != 0) {
  }
  EXPECT_EQ(breaker.transitions().back().cause, BreakerCause::kNoQueue);
}

TEST(CircuitBreaker, LevelWithoutRequestsCloses) {
  CircuitBreaker breaker(Options());
  breaker.HoldOpen(100);
  EXPECT_EQ(Ask(breaker, kNormal, 600), Verdict::kProbe);
  breaker.Tick(1599);
  EXPECT_EQ(States(breaker), "hhh");
  breaker.Tick(1600);
  EXPECT_EQ(States(breaker), "chc") << "a probe that still waits keeps its level half open";
}

TEST(CircuitBreaker, FailedProbeOpensAgain) {
  CircuitBreaker breaker(Options());
  OpenLow(breaker, 100);
  const auto bad = breaker.Admit(kLow, true, 600);
  const auto late = breaker.Admit(kLow, true, 600);
  breaker.EndProbe(kLow, bad.probe, ProbeResult::kFailed, 700);
  EXPECT_EQ(States(breaker), "cco");
  EXPECT_EQ(Ask(breaker, kLow, 1199), Verdict::kRefused) << "for the whole time";
  EXPECT_EQ(Ask(breaker, kLow, 1200), Verdict::kProbe);
  breaker.EndProbe(kLow, late.probe, ProbeResult::kFailed, 1210);
  EXPECT_EQ(breaker.state(kLow), kHalfOpen) << "a probe of the time before says nothing";
}

TEST(CircuitBreaker, FailedProbeOpensLowerLevels) {
  CircuitBreaker breaker(Options());
  breaker.Record(kNormal, Counts(0, 10), 100);
  ASSERT_EQ(States(breaker), "coo");
  const auto probe = breaker.Admit(kNormal, true, 600);
  breaker.Tick(1600);
  EXPECT_EQ(States(breaker), "chc");
  breaker.EndProbe(kNormal, probe.probe, ProbeResult::kFailed, 1620);
  EXPECT_EQ(States(breaker), "coo");
  EXPECT_EQ(Ask(breaker, kLow, 2119), Verdict::kRefused);
}

TEST(CircuitBreaker, UndecidedProbeIsReplaced) {
  BreakerOptions options = Options();
  options.probe_count = 1;
  CircuitBreaker breaker(options);
  OpenLow(breaker, 100);
  const auto probe = breaker.Admit(kLow, true, 600);
  EXPECT_EQ(Ask(breaker, kLow, 600), Verdict::kRefused);
  breaker.EndProbe(kLow, probe.probe, ProbeResult::kProvedNothing, 610);
  EXPECT_EQ(breaker.Admit(kLow, false, 610).verdict, Verdict::kRefused) << "it cannot probe";
  EXPECT_EQ(Ask(breaker, kLow, 610), Verdict::kProbe);
}

TEST(CircuitBreaker, ResultsWhileOpenDoNotProlong) {
  CircuitBreaker breaker(Options());
  OpenLow(breaker, 100);
  breaker.Record(kLow, Counts(0, 100), 590);
  EXPECT_EQ(Ask(breaker, kLow, 600), Verdict::kProbe);
  breaker.Record(kLow, Counts(0, 100), 610);
  EXPECT_EQ(breaker.state(kLow), kHalfOpen);
}

TEST(CircuitBreaker, OpeningHigherLevelProlongsLowerOne) {
  CircuitBreaker breaker(Options());
  OpenLow(breaker, 100);
  breaker.Record(kNormal, Counts(0, 10), 400);
  EXPECT_EQ(States(breaker), "coo");
  EXPECT_EQ(Ask(breaker, kLow, 700), Verdict::kRefused);
  breaker.Tick(900);
  EXPECT_EQ(States(breaker), "chh");
}

TEST(CircuitBreaker, ClosedWhenDisabled) {
  CircuitBreaker breaker(Options());
  breaker.Record(kHigh, Counts(0, 10), 100);
  ASSERT_EQ(States(breaker), "ooo");
  BreakerOptions off = Options();
  off.enabled = false;
  breaker.SetOptions(off, 110);
  EXPECT_EQ(States(breaker), "ccc");
  breaker.Record(kHigh, Counts(0, 100), 120);
  EXPECT_EQ(States(breaker), "ccc");
  EXPECT_EQ(Ask(breaker, kHigh, 120), Verdict::kAdmitted);
}

TEST(CircuitBreaker, RecordsTransitions) {
  CircuitBreaker breaker(Options());
  breaker.Record(kNormal, Counts(2, 10), 100);
  breaker.Tick(600);
  const auto probe = breaker.Admit(kNormal, true, 600);
  breaker.EndProbe(kNormal, probe.probe, ProbeResult::kFailed, 650);
  std::vector<std::string> scenario;
  for (const BreakerTransition& t : breaker.transitions()) {
    scenario.push_back(std::to_string(t.at_ms) + " " + std::string(PriorityName(t.level)) + " " +
                       std::string(BreakerStateName(t.from)) + " > " +
                       std::string(BreakerStateName(t.to)) + " " +
                       std::string(BreakerCauseName(t.cause)) + " " + std::to_string(t.failures) +
                       "/" + std::to_string(t.requests));
  }
  EXPECT_EQ(scenario, (std::vector<std::string>{
                          "100 normal closed > open failures 10/12",
                          "100 heavy closed > open level-above 10/12",
                          "100 low closed > open level-above 10/12",
                          "600 normal open > half-open open-time-over 0/0",
                          "600 heavy open > half-open open-time-over 0/0",
                          "600 low open > half-open open-time-over 0/0",
                          "650 normal half-open > open probe-failed 0/0",
                          "650 heavy half-open > open level-above 0/0",
                          "650 low half-open > open level-above 0/0",
                      }));
  EXPECT_EQ(breaker.opened(kNormal), 2U);
  EXPECT_EQ(breaker.opened(kHigh), 0U);
}

TEST(CircuitBreaker, LowerOfTwoFailingLevelsOpensFirst) {
  CircuitBreaker breaker(Options());
  breaker.Record(kLow, Counts(30, 10), 100);
  breaker.Record(kNormal, Counts(30, 10), 100);
  breaker.Record(kLow, Counts(0, 10), 500);
  breaker.Record(kNormal, Counts(0, 10), 500);
  ASSERT_EQ(States(breaker), "ccc");
  breaker.Tick(1100);  // the successes have left the window
  ASSERT_EQ(States(breaker), "coo");
  EXPECT_EQ(breaker.transitions().front().level, kLow);
  EXPECT_EQ(breaker.transitions().front().cause, BreakerCause::kFailures);
}

TEST(CircuitBreaker, LimitsTransitionHistory) {
  CircuitBreaker breaker(Options());
  int64_t now_ms = 0;
  for (int i = 0; i < 100; ++i) {
    breaker.Record(kLow, Counts(0, 10), now_ms);
    now_ms += 500;
    const auto probe = breaker.Admit(kLow, true, now_ms);
    breaker.EndProbe(kLow, probe.probe, ProbeResult::kFailed, now_ms);
  }
  EXPECT_EQ(breaker.transitions().size(), CircuitBreaker::kHistory);
  EXPECT_EQ(breaker.transitions().back().at_ms, now_ms);
}

TEST(CircuitBreaker, IgnoresTimeGoingBack) {
  CircuitBreaker breaker(Options());
  breaker.Record(kLow, Counts(0, 5), 5000);
  breaker.Record(kLow, Counts(0, 5), 100);
  EXPECT_EQ(breaker.state(kLow), kOpen);
  EXPECT_EQ(Ask(breaker, kLow, 600), Verdict::kRefused);
  EXPECT_EQ(Ask(breaker, kLow, 5500), Verdict::kProbe);
}

// Calls a breaker at random. Some probes never end.
class RandomUse {
 public:
  explicit RandomUse(uint64_t seed) : random_(seed) {}

  // Advances the time by up to 50 ms. Only `highest` and the levels below it may fail.
  void Step(size_t highest) {
    now_ms += static_cast<int64_t>(random_.Below(50));
    const size_t index = 1 + random_.Below(kPriorityCount - 1);
    const auto level = static_cast<Priority>(index);
    for (uint64_t n = random_.Below(8); n > 0; --n) {
      if (const uint64_t probe = breaker.Admit(level, true, now_ms).probe)
        probes_.emplace_back(level, probe);
    }
    const bool fails = index >= highest && random_.OneIn(8);
    breaker.Record(level, Counts(random_.Below(5), fails ? random_.Below(40) : 0), now_ms);
    while (!probes_.empty() && !random_.OneIn(4)) EndAProbe(highest);
    breaker.Tick(now_ms);
  }

  CircuitBreaker breaker{Options()};
  int64_t now_ms = 0;

 private:
  void EndAProbe(size_t highest) {
    std::swap(probes_[random_.Below(probes_.size())], probes_.back());
    const auto [level, probe] = probes_.back();
    probes_.pop_back();
    if (random_.OneIn(20)) return;
    ProbeResult result = random_.OneIn(2) ? ProbeResult::kSucceeded : ProbeResult::kProvedNothing;
    if (static_cast<size_t>(level) >= highest && random_.OneIn(6))
      result = random_.OneIn(2) ? ProbeResult::kFailed : ProbeResult::kLate;
    breaker.EndProbe(level, probe, result, now_ms);
  }

  Random random_;
  std::vector<std::pair<Priority, uint64_t>> probes_;
};

TEST(CircuitBreaker, EveryStateHasAnExitAndFailuresNeverOpenAHigherLevel) {
  // The last failures may open a level as they leave the window.
  const int64_t exit_ms = Options().open_ms + 11 * Options().window_ms + 100;
  uint64_t transitions = 0;
  for (uint64_t seed = 0; seed < 40; ++seed) {
    SCOPED_TRACE(seed);
    RandomUse use(seed);
    const size_t highest = 1 + seed % (kPriorityCount - 1);
    for (uint64_t step = 0; step < 10 * seed; ++step) use.Step(highest);
    for (const int64_t end_ms = use.now_ms + exit_ms; use.now_ms < end_ms;)
      use.Step(kPriorityCount);
    for (size_t l = 0; l < kPriorityCount; ++l) {
      ASSERT_EQ(use.breaker.state(static_cast<Priority>(l)), kClosed) << l;
      ASSERT_TRUE(l >= highest || use.breaker.opened(static_cast<Priority>(l)) == 0) << l;
    }
    transitions += use.breaker.transition_count();
  }
  EXPECT_GT(transitions, 400U);
}

}  // namespace
}  // namespace kiwi::scheduler
