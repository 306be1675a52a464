#include "base/scheduler/scaler.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <functional>
#include <string>
#include <vector>

namespace kiwi::scheduler {
namespace {

ScalerOptions TestScalerOptions() {
  ScalerOptions o;
  o.network.min = o.storage.min = 1;
  o.network.max = 4;
  o.storage.max = 8;
  o.network.shrink_sustain_ms = o.storage.shrink_sustain_ms = 1000;
  return o;
}

// A baseline with moderate load and two threads per pool. Each row of the table changes one value.
Observation Calm() {
  Observation o;
  o.now_ms = 1000;
  o.network_threads = o.storage_threads = 2;
  o.network_queued = 20;  // between low (16) and high (256)
  o.storage_queued = 10;  // between low (4) and high (64)
  o.network_busy_percent = 50;
  o.storage_busy_percent = 100;
  o.response_us = 10'000;
  return o;
}

TEST(Scaler, ReadingWorkersMultiplyInACooldownAndAtAFlatThroughput) {
  Scaler scaler(TestScalerOptions());
  Observation o = Calm();
  const auto run = [&](int64_t ms, bool reading) {
    for (const int64_t end_ms = o.now_ms + ms; o.now_ms < end_ms; o.now_ms += 25) {
      o.commands_done += 100;
      o.storage_reads = reading ? o.storage_threads : 0;
      o.storage_threads = scaler.Evaluate(o).storage_threads;
    }
  };
  o.response_us = 50'000;
  run(1000, /*reading=*/false);
  ASSERT_EQ(o.storage_threads, 2);
  ASSERT_GT(scaler.storage().cooldown_until_ms(), o.now_ms + 3000);
  o.response_us = 5000;
  run(3000, /*reading=*/true);
  EXPECT_EQ(o.storage_threads, 8);
}

TEST(Scaler, DecidesAsTableSays) {
  struct Row {
    std::string what;
    std::function<void(Observation&)> change;
    int network, storage;
  };
  const std::vector<Row> table = {
      {"between the thresholds nothing moves", [](Observation&) {}, 2, 2},
      {"a long storage queue", [](Observation& o) { o.storage_queued = 64; }, 2, 3},
      {"just under the threshold", [](Observation& o) { o.storage_queued = 63; }, 2, 2},
      {"a slow storage response", [](Observation& o) { o.response_us = 20'000; }, 2, 3},
      {"most workers read the disk", [](Observation& o) { o.storage_reads = 2; }, 2, 3},
      {"half of them do", [](Observation& o) { o.storage_reads = 1; }, 2, 2},
      {"they read, but no task waits",
       [](Observation& o) { o.storage_reads = 2, o.storage_queued = 0; }, 2, 2},
      {"a slow disk, but no task waits",
       [](Observation& o) { o.response_us = 50'000, o.storage_queued = 0; }, 2, 2},
      {"tasks wait, but not for lack of workers",
       [](Observation& o) { o.storage_queued = 1000, o.storage_busy_percent = 50; }, 2, 2},
      {"many sessions wait for their turn", [](Observation& o) { o.network_queued = 256; }, 3, 2},
      {"busy loops and an idle core",
       [](Observation& o) { o.network_busy_percent = 80, o.idle_cores = 1; }, 3, 2},
      {"Low work leaves the only idle core free",
       [](Observation& o) { o.network_busy_percent = 80, o.idle_cores = 1, o.low_batches = 1; }, 2,
       2},
      {"Low work may use a second idle core",
       [](Observation& o) { o.network_busy_percent = 80, o.idle_cores = 2, o.low_batches = 1; }, 3,
       2},
      {"busy loops, and a core that is mostly idle",
       [](Observation& o) { o.network_busy_percent = 100, o.idle_cores = 0.6; }, 3, 2},
      {"busy loops, but no idle core",
       [](Observation& o) { o.network_busy_percent = 100, o.idle_cores = 0.5; }, 2, 2},
      {"an idle core, but loops with time to spare",
       [](Observation& o) { o.network_busy_percent = 79, o.idle_cores = 1; }, 2, 2},
      {"both high: storage first",
       [](Observation& o) { o.network_queued = 1000, o.storage_queued = 1000; }, 2, 3},
      {"storage slow: the network waits",
       [](Observation& o) { o.network_queued = 1000, o.response_us = 50'000; }, 2, 3},
      {"storage slow and at its maximum: the network still waits",
       [](Observation& o) {
         o.network_queued = 1000, o.response_us = 50'000, o.storage_threads = 8;
       },
       2, 8},
      {"storage full and at its maximum, but fast: the network may",
       [](Observation& o) {
         o.network_queued = 1000, o.storage_queued = 900, o.storage_threads = 8;
       },
       3, 8},
      {"at the maximum", [](Observation& o) { o.network_queued = 9999, o.network_threads = 4; }, 4,
       2},
      {"over the maximum", [](Observation& o) { o.network_threads = 6; }, 4, 2},
      {"under the minimum", [](Observation& o) { o.storage_threads = 0; }, 2, 1},
      {"low, but not for long",
       [](Observation& o) { o.storage_queued = 0, o.storage_busy_percent = 0; }, 2, 2},
  };
  for (const Row& row : table) {
    Scaler scaler(TestScalerOptions());
    Observation o = Calm();
    row.change(o);
    scaler.Evaluate(o);
    o.now_ms += 50;  // The load is sustained.
    const ScalerDecision d = scaler.Evaluate(o);
    EXPECT_EQ(d.network_threads, row.network) << row.what;
    EXPECT_EQ(d.storage_threads, row.storage) << row.what;
  }
}

TEST(Scaler, IncrementsAndDecrementsAreOptions) {
  ScalerOptions options = TestScalerOptions();
  options.storage.grow_by = 3;
  options.storage.shrink_by = 2;
  Scaler scaler(options);
  Observation o = Calm();
  o.storage_queued = 1000;
  scaler.Evaluate(o);
  o.now_ms += 50;
  EXPECT_EQ(scaler.Evaluate(o).storage_threads, 5);
  o = Calm();
  o.storage_threads = 6;
  o.storage_queued = 0;
  o.storage_busy_percent = 0;
  Scaler other(options);
  EXPECT_EQ(other.Evaluate(o).storage_threads, 6);
  o.now_ms += 1000;
  EXPECT_EQ(other.Evaluate(o).storage_threads, 4);
}

TEST(Scaler, ShortDipDoesNotShrink) {
  Scaler scaler(TestScalerOptions());
  Observation o = Calm();
  for (int i = 0; i < 100; ++i) {
    o.now_ms += 50;
    const bool busy = i % 19 == 0;  // every 950 ms
    o.storage_queued = busy ? 10 : 0;
    o.storage_busy_percent = busy ? 100 : 0;
    EXPECT_EQ(scaler.Evaluate(o).storage_threads, 2) << "at " << o.now_ms;
  }
}

TEST(Scaler, GrowsOnlyAfterSustainedLoad) {
  ScalerOptions options = TestScalerOptions();
  options.storage.grow_sustain_ms = 150;
  Scaler scaler(options);
  Observation o = Calm();
  o.storage_queued = 1000;
  EXPECT_EQ(scaler.Evaluate(o).storage_threads, 2);
  o.now_ms += 100;
  EXPECT_EQ(scaler.Evaluate(o).storage_threads, 2);
  o.now_ms += 50;
  EXPECT_EQ(scaler.Evaluate(o).storage_threads, 3);
}

TEST(Scaler, RecordsReactionTime) {
  Scaler scaler(TestScalerOptions());
  Observation o = Calm();
  scaler.Evaluate(o);  // The threshold is crossed after this observation.
  o.storage_queued = 1000;
  for (int looks = 0; looks < 3; ++looks) {
    o.now_ms += 25;
    o.storage_threads = scaler.Evaluate(o).storage_threads;
  }
  ASSERT_EQ(o.storage_threads, 3);
  EXPECT_EQ(scaler.storage().history().back().reaction_ms, 75);
  // The evaluation of a successful growth does not count toward the next reaction time.
  while (o.storage_threads == 3) {
    o.now_ms += 25;
    o.commands_done += 1000 + static_cast<uint64_t>(o.now_ms);
    o.storage_threads = scaler.Evaluate(o).storage_threads;
  }
  EXPECT_EQ(o.storage_threads, 4);
  EXPECT_LE(scaler.storage().history().back().reaction_ms, 50);
}

TEST(Scaler, BackpressurePausesNetworkGrowth) {
  Scaler scaler(TestScalerOptions());
  Observation o = Calm();
  scaler.Evaluate(o);
  o.now_ms += 50;
  o.backpressure_events += 11;  // over 10 a second
  o.network_queued = 1000;
  ScalerDecision d = scaler.Evaluate(o);
  EXPECT_TRUE(d.backpressure_pause);
  EXPECT_EQ(d.network_threads, 2);
  // Once the events stop, growth resumes after the pause.
  const int64_t begin = o.now_ms;
  while (d.network_threads == 2 && o.now_ms < begin + 10'000) {
    o.now_ms += 50;
    d = scaler.Evaluate(o);
  }
  EXPECT_EQ(d.network_threads, 3);
  EXPECT_GE(o.now_ms - begin, 2000);
  EXPECT_LE(o.now_ms - begin, 3100);  // a second until the rate has fallen, then the pause
}

TEST(Scaler, NoticesBackpressureWithLongIntervals) {
  Scaler scaler(TestScalerOptions());
  Observation o = Calm();
  scaler.Evaluate(o);
  o.now_ms += 1001;
  o.backpressure_events += 100;
  EXPECT_TRUE(scaler.Evaluate(o).backpressure_pause);
}

// --- simulated traces ---

// Simulates workers that each serve `per_worker` commands per second, up to a total of `ceiling` (a
// disk). Excess load queues up. The pool follows the scaler's decisions.
struct Simulation {
  ScalerOptions options = TestScalerOptions();
  double per_worker = 10'000;
  double ceiling = 1e9;

  struct Point {
    int64_t ms;
    int threads;
    double queue;
  };
  std::vector<Point> trace;
  int64_t thread_ms = 0;
  double done = 0;

  void Run(Scaler& scaler, int64_t ms, const std::function<double(int64_t)>& offered) {
    for (int64_t end = now_ + ms; now_ < end; now_ += options.interval_ms) {
      const double seconds = static_cast<double>(options.interval_ms) / 1000;
      queue_ += offered(now_) * seconds;
      const double served = std::min(queue_, std::min(threads_ * per_worker, ceiling) * seconds);
      queue_ -= served;
      done += served;
      thread_ms += threads_ * options.interval_ms;
      Observation o;
      o.now_ms = now_;
      o.network_threads = 1;
      o.storage_threads = threads_;
      o.storage_queued = static_cast<size_t>(queue_);
      o.storage_busy_percent = queue_ > 0 ? 100 : 100 * served / (threads_ * per_worker * seconds);
      o.response_us = 1000;
      o.commands_done = static_cast<uint64_t>(done);
      threads_ = scaler.Evaluate(o).storage_threads;
      trace.push_back({now_, threads_, queue_});
    }
  }
  int MaxThreads(int64_t from, int64_t to) const {
    int most = 0;
    for (const Point& p : trace) {
      if (p.ms >= from && p.ms < to) most = std::max(most, p.threads);
    }
    return most;
  }

 private:
  int64_t now_ = 0;
  int threads_ = 1;
  double queue_ = 0;
};

TEST(ScalerTrace, FollowsLoadSteps) {
  Simulation sim;
  Scaler scaler(sim.options);
  const auto offered = [](int64_t ms) {
    return ms < 5000 ? 5000.0 : ms < 20'000 ? 55'000.0 : 5000.0;
  };
  sim.Run(scaler, 60'000, offered);
  EXPECT_EQ(sim.MaxThreads(0, 5000), 1);
  EXPECT_EQ(sim.MaxThreads(5000, 5100), 2) << "reacts within 100 ms";
  EXPECT_GE(sim.MaxThreads(5000, 20'000), 6);
  EXPECT_EQ(sim.trace.back().threads, 1) << "back at the minimum";
  EXPECT_LT(sim.trace.back().queue, 1000);
  // Compare with a pool of the maximum size at the same throughput.
  EXPECT_LT(static_cast<double>(sim.thread_ms), 0.7 * 8 * 60'000);
  // No thrashing: a shrink that had to be reversed is not retried soon.
  int turns = 0;
  for (size_t i = 2; i < scaler.storage().history().size(); ++i) {
    const auto& h = scaler.storage().history();
    if ((h[i].to > h[i].from) != (h[i - 1].to > h[i - 1].from)) ++turns;
  }
  EXPECT_LE(turns, 7);
}

TEST(ScalerTrace, RevertsFailedGrowthAndWaits) {
  Simulation sim;
  sim.ceiling = 10'000;  // one worker saturates the disk
  Scaler scaler(sim.options);
  sim.Run(scaler, 60'000, [](int64_t) { return 20'000.0; });
  const auto& history = scaler.storage().history();
  ASSERT_GE(history.size(), 2u);
  EXPECT_NEAR(history[0].throughput_before, 10'000, 500);
  EXPECT_EQ(history[0].cause, ResizeCause::kHighPressure);
  EXPECT_NEAR(history[0].throughput_after, 10'000, 500);
  EXPECT_EQ(history[1].cause, ResizeCause::kFailedGrowth);
  EXPECT_EQ(history[1].to, 1);
  // Within a minute, the pool retries after 10, 20 and 40 seconds, for about 300 ms each time.
  EXPECT_LE(history.size(), 8u);
  EXPECT_EQ(sim.MaxThreads(0, 60'000), 2);
  EXPECT_LT(sim.thread_ms, 62'000);
}

TEST(ScalerTrace, GrowsWhileEveryWorkerIsBlocked) {
  const ScalerOptions options = TestScalerOptions();
  Scaler scaler(options);
  Observation o = Calm();
  for (o.now_ms = 0; o.now_ms < 5000; o.now_ms += options.interval_ms) {
    o.storage_stalled_ms = o.now_ms;
    o.response_us = o.now_ms * 1000;
    o.storage_threads = scaler.Evaluate(o).storage_threads;
  }
  EXPECT_EQ(o.storage_threads, options.storage.max);
}

TEST(ScalerTrace, BlockedWorkersGrowInACooldownAtAnyInterval) {
  for (const int64_t interval_ms : {25, 500}) {
    Scaler scaler(TestScalerOptions());
    Observation o = Calm();
    o.response_us = 50'000;
    for (; scaler.storage().totals().failed_growths == 0; o.now_ms += interval_ms) {
      o.commands_done += 100;
      o.storage_threads = scaler.Evaluate(o).storage_threads;
    }
    const int64_t cooldown_until_ms = scaler.storage().cooldown_until_ms();
    for (o.storage_stalled_ms = 1000; o.storage_threads == 2; o.now_ms += interval_ms) {
      ASSERT_LT(o.now_ms, cooldown_until_ms - 3000) << interval_ms;
      o.commands_done += 100;
      o.storage_threads = scaler.Evaluate(o).storage_threads;
    }
  }
}

TEST(ScalerTrace, RequiresGainInProportionToGrowth) {
  const auto threads_with_ceiling = [](double ceiling) {
    Simulation sim;
    sim.ceiling = ceiling;
    sim.options.storage.max = 8;
    Scaler scaler(sim.options);
    sim.Run(scaler, 8000, [](int64_t) { return 200'000.0; });
    return sim.trace.back().threads;
  };
  EXPECT_EQ(threads_with_ceiling(11'000), 1) << "a second thread must add more than 10 %";
  EXPECT_EQ(threads_with_ceiling(55'000), 6) << "10 % is enough for a sixth";
}

TEST(ScalerTrace, IdleTimeIsNoPartOfReactionTime) {
  const ScalerOptions options = TestScalerOptions();
  Scaler scaler(options);
  Observation o = Calm();
  scaler.Evaluate(o);
  o.now_ms += 1000;
  scaler.NoteIdleUntil(o.now_ms);
  o.network_queued = 1000;
  for (; scaler.network().history().empty(); o.now_ms += options.interval_ms) scaler.Evaluate(o);
  EXPECT_LE(scaler.network().history().front().reaction_ms, 100);
}

// Splitting the same work over two loops makes each one less busy, which must not count as a gain.
TEST(ScalerTrace, RevertsLoopThatOnlySharesSameWork) {
  ScalerOptions options = TestScalerOptions();
  Scaler scaler(options);
  Observation o = Calm();
  o.network_threads = o.storage_threads = 1;
  o.network_queued = 0;
  o.storage_queued = 0;
  o.response_us = 0;
  for (o.now_ms = 0; o.now_ms < 5000; o.now_ms += options.interval_ms) {
    o.idle_cores = 1;
    o.network_busy_percent = 95.0 / o.network_threads;
    o.commands_done += o.network_threads == 1 ? 10'000 : 9500;
    o.network_threads = scaler.Evaluate(o).network_threads;
  }
  EXPECT_EQ(o.network_threads, 1);
  EXPECT_EQ(scaler.network().totals().grown, 1u);
  EXPECT_EQ(scaler.network().totals().failed_growths, 1u);
  ASSERT_EQ(scaler.network().history().size(), 2u);
  EXPECT_EQ(scaler.network().history()[1].cause, ResizeCause::kFailedGrowth);
}

// Drives a network pool of one or two loops, beside an idle storage pool.
class Loops {
 public:
  struct Load {
    uint64_t commands = 0;  // In each interval.
    double busy_percent = 100;
    size_t queued = 0;
    double idle_cores = 1;
  };

  Loops() {
    options_.network.max = 2;
    scaler_.SetOptions(options_);
    o_.network_threads = o_.storage_threads = 1;
  }

  // Returns the final number of loops.
  int Run(int64_t ms, const Load& on_one, const Load& on_two) {
    for (const int64_t end_ms = o_.now_ms + ms; o_.now_ms < end_ms;) {
      const Load& load = o_.network_threads == 1 ? on_one : on_two;
      o_.now_ms += options_.interval_ms;
      o_.commands_done += load.commands;
      o_.network_busy_percent = load.busy_percent;
      o_.network_queued = load.queued;
      o_.idle_cores = load.idle_cores;
      o_.network_threads = scaler_.Evaluate(o_).network_threads;
    }
    return o_.network_threads;
  }
  const PoolScaler& pool() const { return scaler_.network(); }

 private:
  ScalerOptions options_ = TestScalerOptions();
  Scaler scaler_{options_};
  Observation o_;
};

TEST(ScalerTrace, LessBusyLoopsAreNoGain) {
  Loops loops;
  EXPECT_EQ(loops.Run(500, {.commands = 1000}, {.commands = 1000, .busy_percent = 35}), 1);
  EXPECT_EQ(loops.pool().totals().failed_growths, 1u);
}

TEST(ScalerTrace, KeepsLoopThatRaisesThroughputOrShortensQueue) {
  for (const Loops::Load& on_two : {Loops::Load{.commands = 1300, .queued = 400},
                                    Loops::Load{.commands = 1000, .queued = 100}}) {
    Loops loops;
    EXPECT_EQ(loops.Run(60'000, {.commands = 1000, .queued = 400}, on_two), 2);
    EXPECT_EQ(loops.pool().history().size(), 1u);
  }
}

TEST(ScalerTrace, OneShortQueueAtTheVerdictIsNoGain) {
  Loops loops;
  const Loops::Load queued = {.commands = 1000, .queued = 400};
  ASSERT_EQ(loops.Run(350, queued, queued), 2);
  EXPECT_EQ(loops.Run(25, queued, {.commands = 1000, .busy_percent = 35}), 1);
}

TEST(ScalerTrace, RemovesLoopThatHasStoppedHelping) {
  Loops loops;
  ASSERT_EQ(loops.Run(5000, {.commands = 4000}, {.commands = 7000}), 2);
  EXPECT_EQ(loops.Run(3000, {.commands = 1000}, {.commands = 900, .busy_percent = 70}), 1);
  EXPECT_EQ(loops.pool().history()[1].cause, ResizeCause::kNoGain);
}

TEST(ScalerTrace, RegainsLoopThatHelpsWithCostlierCommands) {
  Loops loops;
  ASSERT_EQ(loops.Run(5000, {.commands = 4000}, {.commands = 7000}), 2);
  EXPECT_EQ(loops.Run(60'000, {.commands = 100}, {.commands = 180}), 2);
  const auto& history = loops.pool().history();
  ASSERT_EQ(history.size(), 3u);
  EXPECT_LE(history[2].at_ms - history[1].at_ms, 100);
}

TEST(ScalerTrace, JudgesGrowthByTheLoadThatPermittedIt) {
  // Returns the loops that remain once a long load without an idle core has given way to another.
  const auto loops_after = [](uint64_t earlier, uint64_t on_one, uint64_t on_two) {
    Loops loops;
    EXPECT_EQ(loops.Run(60'000, {.commands = earlier, .idle_cores = 0}, {}), 1);
    // Idle time is an average, so it rises only after the load has changed.
    EXPECT_EQ(loops.Run(400, {.commands = on_one, .idle_cores = 0}, {}), 1);
    return loops.Run(5000, {.commands = on_one}, {.commands = on_two});
  };
  EXPECT_EQ(loops_after(100, 1000, 1000), 1);
  EXPECT_EQ(loops_after(10'000, 1000, 1800), 2);
}

TEST(ScalerTrace, JudgesGrowthByTheLoadAtTheEndOfACooldown) {
  Loops loops;
  ASSERT_EQ(loops.Run(9000, {.commands = 600}, {.commands = 600}), 1);
  EXPECT_EQ(loops.Run(5000, {.commands = 1000}, {.commands = 1000}), 1);
  EXPECT_EQ(loops.pool().totals().failed_growths, 2u);
}

TEST(ScalerTrace, AnotherLoadEndsACooldown) {
  for (const uint64_t commands : {400, 2500}) {
    Loops loops;
    ASSERT_EQ(loops.Run(2000, {.commands = 1000}, {.commands = 1000}), 1);
    ASSERT_EQ(loops.pool().totals().failed_growths, 1u);
    EXPECT_EQ(loops.Run(3000, {.commands = commands}, {.commands = 2 * commands}), 2);
  }
}

TEST(ScalerTrace, PauseAtTheVerdictDoesNotKeepLoopForGood) {
  Loops loops;
  const Loops::Load shared = {.commands = 1000, .busy_percent = 60};
  ASSERT_EQ(loops.Run(200, {.commands = 1000}, shared), 2);
  ASSERT_EQ(loops.Run(300, {}, {.busy_percent = 0}), 2);
  EXPECT_EQ(loops.Run(3000, {.commands = 1000}, shared), 1);
}

TEST(ScalerTrace, JudgesGrowthByTheBurstsOfALoadThatPauses) {
  for (const uint64_t on_two : {1000, 1800}) {
    Loops loops;
    for (int burst = 0; burst < 3; ++burst) {
      loops.Run(200, {.commands = 1000}, {.commands = on_two});
      loops.Run(250, {.busy_percent = 0}, {.busy_percent = 0});
    }
    EXPECT_EQ(loops.pool().totals().grown, 1u);
    EXPECT_EQ(loops.pool().totals().shrunk, on_two == 1000 ? 1u : 0u) << on_two;
    EXPECT_EQ(loops.pool().history().front().throughput_after, 40.0 * on_two);
  }
}

TEST(ScalerTrace, PauseInATrialDoesNotEndItsCooldown) {
  Loops loops;
  const Loops::Load load = {.commands = 1000};
  ASSERT_EQ(loops.Run(150, load, load), 2);
  ASSERT_EQ(loops.Run(900, {}, {.busy_percent = 0}), 2);
  EXPECT_EQ(loops.Run(5000, load, load), 1);
  EXPECT_EQ(loops.pool().totals().grown, 1u);
}

// Runs two loops that are this busy. Every tenth observation sees an interrupted iteration.
int LoopsAfterFiveSeconds(double busy_percent) {
  const ScalerOptions options = TestScalerOptions();
  Scaler scaler(options);
  Observation o = Calm();
  o.network_queued = 0;
  int looks = 0;
  for (o.now_ms = 0; o.now_ms < 5000; o.now_ms += options.interval_ms) {
    o.network_busy_percent = ++looks % 10 == 0 ? 100 : busy_percent;
    o.commands_done += 1000;
    o.network_threads = scaler.Evaluate(o).network_threads;
  }
  return o.network_threads;
}

TEST(ScalerTrace, ShrinksIfLoopsAreMostlyIdle) {
  EXPECT_EQ(LoopsAfterFiveSeconds(15), 1);
  EXPECT_EQ(LoopsAfterFiveSeconds(40), 2);
}

// A growth is not reverted just because the load ended before its evaluation.
TEST(ScalerTrace, DoesNotRevertGrowthAfterLoadEnded) {
  ScalerOptions options = TestScalerOptions();
  Scaler scaler(options);
  Observation o = Calm();
  o.network_threads = o.storage_threads = 1;
  for (o.now_ms = 0; o.now_ms < 1000; o.now_ms += options.interval_ms) {
    const bool loaded = o.now_ms < 100;
    o.storage_queued = loaded ? 100 : 0;
    o.response_us = loaded ? 10'000 : 0;
    o.storage_busy_percent = loaded ? 100 : 0;
    o.commands_done += loaded ? 1000 : 0;
    o.storage_threads = scaler.Evaluate(o).storage_threads;
  }
  EXPECT_EQ(scaler.storage().totals().grown, 1u);
  EXPECT_EQ(scaler.storage().totals().failed_growths, 0u);
  EXPECT_EQ(o.storage_threads, 2);
}

TEST(ScalerTrace, GrowsAgainAfterDiskRecovers) {
  Simulation sim;
  sim.ceiling = 10'000;
  Scaler scaler(sim.options);
  // Keep the load low enough for the backlog to drain within the test.
  sim.Run(scaler, 5000, [](int64_t) { return 25'000.0; });
  EXPECT_EQ(sim.trace.back().threads, 1);
  sim.ceiling = 1e9;
  sim.Run(scaler, 60'000, [](int64_t) { return 25'000.0; });
  EXPECT_GE(sim.MaxThreads(5000, 65'000), 3);
  EXPECT_LT(sim.trace.back().queue, 2000);
}

TEST(ScalerTrace, FluctuatingLoadDoesNotCauseThrashing) {
  Simulation sim;
  Scaler scaler(sim.options);
  sim.Run(scaler, 60'000, [](int64_t ms) { return ms / 200 % 2 == 0 ? 14'000.0 : 7000.0; });
  EXPECT_LE(scaler.storage().history().size(), 14u);
}

}  // namespace
}  // namespace kiwi::scheduler
