#include "sim/shards/simulation.h"

#include <gtest/gtest.h>

#include <iostream>

#include "sim/mutant.h"

namespace kiwi::shards::sim {
namespace {

constexpr int kEvents = 600;

std::string ViolationOfSeed(uint64_t seed, int* activations) {
  Simulation simulation(seed);
  simulation.RunRandomly(kEvents);
  simulation.Settle();
  *activations += simulation.activations();
  return simulation.violation();
}

// Runs one migration, with a fault after `events` events. Returns false if the migration had
// already ended by then.
bool RunWithFault(uint64_t seed, int events, Fault fault, ShardId shard) {
  Simulation simulation(seed);
  for (int i = 0; i < 100; ++i) simulation.Advance();  // Clients write some keys.
  simulation.Request(1, 2);
  for (int i = 0; i < events; ++i) simulation.Advance();
  const bool migrating = simulation.migrating();
  simulation.Inject(fault, shard);
  simulation.Settle();
  EXPECT_EQ(simulation.violation(), "") << "seed " << seed << ", fault " << static_cast<int>(fault)
                                        << " of shard " << shard << " after " << events;
  return migrating;
}

TEST(MigrationSimulation, SurvivesEachFaultAtEachStep) {
  for (int fault = 0; fault < kFaults; ++fault) {
    for (const ShardId shard : {1U, 2U}) {
      int events = 0;
      while (RunWithFault(/*seed=*/1, events, static_cast<Fault>(fault), shard)) ++events;
      EXPECT_GT(events, 50);
    }
  }
}

// Pass --gtest_repeat=N --gtest_shuffle for further seeds.
TEST(MigrationSimulation, SurvivesRandomFaults) {
  constexpr int kSeeds = 1000;
  const uint64_t first =
      uint64_t{kSeeds} *
      (GTEST_FLAG_GET(shuffle) ? testing::UnitTest::GetInstance()->random_seed() : 0);
  int activations = 0;
  for (uint64_t seed = first; seed < first + kSeeds; ++seed) {
    ASSERT_EQ(ViolationOfSeed(seed, &activations), "") << "seed " << seed;
  }
  EXPECT_GT(activations, kSeeds);
}

TEST(MigrationSimulation, FindsEachPlantedBug) {
  for (size_t mutant = 0; mutant < kiwi::sim::Mutants().size(); ++mutant) {
    const char* const what = kiwi::sim::Mutants()[mutant].bug;
    kiwi::sim::active_mutant = mutant;
    std::string violation;
    int activations = 0;
    uint64_t seeds = 0;
    while (violation.empty() && seeds < 20'000) violation = ViolationOfSeed(seeds++, &activations);
    EXPECT_NE(violation, "") << what;
    std::cout << what << ": " << violation << " (" << seeds << " seeds)\n";
  }
  kiwi::sim::active_mutant = kiwi::sim::kNoMutant;
}

}  // namespace
}  // namespace kiwi::shards::sim
