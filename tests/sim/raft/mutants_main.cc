// kiwi-sim-mutants enables each deliberate bug of mutants.toml in turn, and searches for it
// with the scenarios and the simulator. It fails if a bug goes unnoticed, because then a fault or a
// checker is missing.
//   kiwi-sim-mutants [--seeds N] [--only name]
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <string>

#include "sim/mutant.h"
#include "sim/raft/poison_simulation.h"
#include "sim/raft/simulation.h"
#include "unit/raft/core/script.h"

namespace {

using kiwi::sim::Mutant;
using kiwi::sim::Mutants;

// The findings that a child process writes to its pipe.
struct Verdict {
  char scenario[48] = "";
  uint64_t seed = 0;
  char told[160] = "";      // by the scenario
  char violated[160] = "";  // in the simulator
};

template <size_t N>
void Copy(const std::string& from, char (*to)[N]) {
  std::snprintf(*to, N, "%s", from.c_str());
}

// Runs in a child process, because a mutant may crash it.
void Hunt(size_t mutant, uint64_t seeds, int pipe) {
  Verdict verdict;
  const auto tell = [&] {
    if (write(pipe, &verdict, sizeof(verdict)) < 0) std::_Exit(2);
  };
  kiwi::sim::active_mutant = mutant;
  for (const std::string& scenario : kiwi::raft::Scenarios()) {
    Copy(kiwi::raft::ScenarioName(scenario), &verdict.scenario);
    Copy("the process ended", &verdict.told);
    tell();  // in case the scenario crashes
    const std::string failure = kiwi::raft::RunScenario(scenario);
    Copy(failure, &verdict.told);
    if (!failure.empty()) break;
    verdict.scenario[0] = 0;
  }
  for (verdict.seed = 1; verdict.seed <= seeds; ++verdict.seed) {
    Copy("the process ended", &verdict.violated);
    tell();  // in case the next run crashes
    kiwi::sim::Simulation simulation(verdict.seed, 5000, false);
    try {
      alarm(20);  // An endless loop counts as a finding too.
      simulation.Run();
      kiwi::sim::PoisonCounts counts;
      kiwi::sim::SimulatePoison(verdict.seed, &counts);
    } catch (const std::exception& violation) {
      Copy(violation.what(), &verdict.violated);
      tell();
      return;
    }
  }
  verdict.seed = 0;
  verdict.violated[0] = 0;
  tell();
}

Verdict HuntInChild(size_t mutant, uint64_t seeds) {
  int ends[2];
  if (pipe(ends) != 0) std::abort();
  std::fflush(stdout);
  const pid_t child = fork();
  if (child == 0) {
    close(ends[0]);
    if (std::freopen("/dev/null", "w", stderr) == nullptr) std::_Exit(2);
    Hunt(mutant, seeds, ends[1]);
    std::_Exit(0);
  }
  close(ends[1]);
  Verdict last;
  for (Verdict next; read(ends[0], &next, sizeof(next)) == sizeof(next);) last = next;
  close(ends[0]);
  waitpid(child, nullptr, 0);
  return last;
}

}  // namespace

int main(int argc, char** argv) {
  uint64_t seeds = 1000;
  std::string only;
  bool valid = argc % 2 == 1;
  for (int i = 1; valid && i < argc; i += 2) {
    if (std::strcmp(argv[i], "--seeds") == 0) {
      seeds = std::strtoull(argv[i + 1], nullptr, 10);
    } else {
      only = argv[i + 1];
      valid = std::strcmp(argv[i], "--only") == 0 &&
              std::ranges::any_of(Mutants(), [&](const Mutant& row) { return only == row.name; });
    }
  }
  if (!valid) {
    std::fputs("usage: kiwi-sim-mutants [--seeds COUNT] [--only MUTANT]\n", stderr);
    return 2;
  }
  int survivors = 0;
  std::printf("%-26s %-34s %5s  %s\n", "mutant", "scenario", "seed", "what was violated");
  for (size_t mutant = 0; mutant < Mutants().size(); ++mutant) {
    const Mutant& row = Mutants()[mutant];
    if (!only.empty() && only != row.name) continue;
    const Verdict verdict = HuntInChild(mutant, seeds);
    const bool found = verdict.scenario[0] != 0 || verdict.seed != 0;
    survivors += !found;
    std::printf("%-26s %-34s %5llu  %s\n", row.name,
                verdict.scenario[0] != 0 ? verdict.scenario : "-",
                static_cast<unsigned long long>(verdict.seed),
                !found              ? "SURVIVES"
                : verdict.seed != 0 ? verdict.violated
                                    : verdict.told);
  }
  std::printf("%d of %zu survive (%s)\n", survivors, only.empty() ? Mutants().size() : 1,
              survivors == 0 ? "all found" : "the tests want another fault or checker");
  return survivors == 0 ? 0 : 1;
}
