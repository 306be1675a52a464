// The identity simulator. README.md describes its modes.
#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <cstdlib>
#include <span>
#include <string>
#include <tuple>
#include <vector>

#include "sim/identity/mutant.h"
#include "sim/identity/operator.h"
#include "sim/identity/search.h"
#include "sim/identity/servers.h"

namespace kiwi::identity::sim {
namespace {

constexpr int kUsageError = 2;

int Usage() {
  fmt::print(stderr,
             "usage: kiwi-identity-sim --all LAYOUT DEPTH | --seeds FIRST COUNT | --mutants\n"
             "                         | --caches FIRST COUNT | --replay LAYOUT SEED ACTION...\n");
  return kUsageError;
}

const Layout* FindLayout(std::string_view name) {
  const auto layout = std::ranges::find(Layouts(), name, &Layout::name);
  return layout == Layouts().end() ? nullptr : &*layout;
}

bool Report(const Finding& finding) {
  if (!finding.violation.empty()) fmt::print("{}\n  {}\n", finding.violation, finding.replay);
  return finding.violation.empty();
}

// Prints the action, and for each machine: state, generation, id, and the number of writes that it
// has.
void Print(State& state, const Action& action) {
  constexpr std::array<std::string_view, 4> kDisks = {"", "/empty", "", "/damaged"};
  fmt::print("{:24}", action.ToString());
  for (int m = 0; m < state.size(); ++m) {
    const Machine& machine = state.machines[m];
    const Drive& drive = machine.drive;
    fmt::print(" | {}{}{} g{} n{} w{}",
               machine.up ? NameOf(Servers(state).Describe(m).state) : "down",
               kDisks[static_cast<size_t>(drive.kind)], machine.leader == m ? "/leader" : "",
               GenerationNumber(drive.group().generation), drive.node, drive.log.writes.count());
    if (drive.job) fmt::print(" {}", machine.blocked() ? "blocked" : "job");
    if (!drive.log.shard) continue;
    fmt::print(" u{} s", drive.log.users);
    for (int slot = 0; slot < kSlots; ++slot) {
      if (drive.log.shard->owned.Overlaps(RangeOf(slot))) fmt::print("{}", slot);
    }
  }
  fmt::print("\n");
}

int Replay(const Layout& layout, uint64_t seed, std::span<const std::string> texts) {
  State state = Begin(layout, seed);
  const auto play = [](State& on, const Action& action) {
    Play(on, action);
    State shown = on;  // A copy, because describing the state draws random numbers.
    Print(shown, action);
  };
  for (const std::string& text : texts) {
    const std::optional<Action> action = Action::Parse(text);
    if (!action || action->a >= state.size()) return Usage();
    play(state, *action);
  }
  fmt::print("finish\n");
  Finish(state, [&](const Action& action) {
    State next = state;
    play(next, action);
  });
  return Report({state.violation, ""}) ? 0 : 1;
}

int FindMutants() {
  constexpr uint64_t kSeedsMax = 100'000;
  constexpr std::tuple<Mutant, std::string_view, std::string_view> kMutants[] = {
#define KIWI_ROW(name, layout, what) {Mutant::name, layout, what},
      KIWI_IDENTITY_MUTANTS(KIWI_ROW)
#undef KIWI_ROW
  };
  int missed = 0;
  for (const auto& [mutant, layout, what] : kMutants) {
    active_mutant = mutant;
    Counts counts;
    Finding finding;
    while (finding.violation.empty() && counts.sequences < kSeedsMax)
      finding = SearchSeed(*FindLayout(layout), counts.sequences, &counts);
    fmt::print("{} ({} seeds): ", what, counts.sequences);
    // The same seed must pass without the bug, or the violation proves nothing.
    active_mutant = Mutant::kNone;
    if (!Report(finding) && Report(SearchSeed(*FindLayout(layout), counts.sequences - 1, &counts)))
      continue;
    fmt::print("NOT FOUND\n");
    ++missed;
  }
  return missed == 0 ? 0 : 1;
}

int Main(const std::vector<std::string>& args) {
  if (args.size() == 1 && args[0] == "--mutants") return FindMutants();
  if (args.size() < 3) return Usage();
  const Layout* const layout = FindLayout(args[1]);
  const uint64_t number = std::strtoull(args[2].c_str(), nullptr, 10);
  if (args[0] == "--replay" && layout != nullptr)
    return Replay(*layout, number, std::span(args).subspan(3));
  Counts counts;
  int violations = 0;
  if (args[0] == "--all" && layout != nullptr) {
    violations += !Report(SearchAll(*layout, static_cast<int>(number), &counts));
    fmt::print("{} distinct states, ", counts.states);
  } else if (args[0] == "--seeds" || args[0] == "--caches") {
    std::vector<const Layout*> layouts;
    for (const Layout& each : Layouts()) {
      if (each.cache() == (args[0] == "--caches")) layouts.push_back(&each);
    }
    const uint64_t first = std::strtoull(args[1].c_str(), nullptr, 10);
    for (uint64_t seed = first; seed < first + number && violations < 20; ++seed)
      violations += !Report(SearchSeed(*layouts[seed % layouts.size()], seed, &counts));
  } else {
    return Usage();
  }
  fmt::print("{} sequences, {} actions played, {} violations\n", counts.sequences, counts.actions,
             violations);
  return violations == 0 ? 0 : 1;
}

}  // namespace
}  // namespace kiwi::identity::sim

int main(int argc, char** argv) { return kiwi::identity::sim::Main({argv + 1, argv + argc}); }
