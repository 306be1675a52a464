#include "sim/identity/search.h"

#include <algorithm>
#include <unordered_set>

#include "raft/identity/recovery.h"
#include "sim/identity/operator.h"

namespace kiwi::identity::sim {
namespace {

using Actions = std::vector<Action>;

// Returns the peers of a machine that lists the machines from `first` on.
Peers Listing(int machine, int first, int count, bool bootstrap) {
  Peers peers{.listed_as = AddressOfMachine(machine),
              .bootstrap = bootstrap,
              .first = machine == first,
              .cluster_enabled = true};
  for (int m = first; m < first + count; ++m) {
    if (m != machine) peers.listed.push_back(AddressOfMachine(m));
  }
  return peers;
}

// Shards of one node get a spare machine, for a copy or another shard.
Layout Sharded(std::string_view name, int size, int shards) {
  Layout layout{.name = name, .bootstrapped = true, .shard_size = size, .shards = shards};
  for (int m = 0; m < size * static_cast<int>(kShards); ++m) {
    layout.peers.push_back(Listing(m, m - m % size, size, /*bootstrap=*/false));
    if (m < size) layout.initial_members.push_back(m);
  }
  if (size == 1) layout.peers.push_back({.cluster_enabled = true});
  return layout;
}

Layout AsCache(std::string_view name, Layout layout) {
  layout.name = name;
  for (Peers& peers : layout.peers) peers.cache = true;
  return layout;
}

std::vector<Layout> MakeLayouts() {
  Layout files{.name = "files", .initial_members = {0, 1, 2}, .bootstrapped = true};
  Layout chart{.name = "chart", .initial_members = {0, 1, 2}, .hosts_by_pattern = true};
  for (int m = 0; m < 3; ++m) {
    files.peers.push_back(Listing(m, 0, 3, /*bootstrap=*/true));
    chart.peers.push_back(Listing(m, 0, 3, /*bootstrap=*/false));
    chart.peers.back().may_add = true;
  }
  const Peers joins{.listed = {AddressOfMachine(0)}, .may_add = true};
  const Layout grown{"grown", {Listing(0, 0, 1, /*bootstrap=*/true), joins, joins}, {0}, true};
  Layout five = files;
  five.name = "five";
  for (Peers& peers : five.peers) peers.bootstrap = false;
  five.peers.insert(five.peers.end(), {joins, Peers{}});
  return {files,
          chart,
          grown,
          five,
          Sharded("shards", 1, 3),
          Sharded("nine", 3, 3),
          Sharded("adding", 1, 2),
          AsCache("cache", files),
          AsCache("cache-shards", Sharded("", 1, 3)),
          AsCache("cache-nine", Sharded("", 3, 3))};
}

Actions AlphabetOfShards() {
  Actions actions = {
      {Verb::kHeal},
      {Verb::kStart},
      {Verb::kSnapshot},
      {Verb::kBackup},
      {Verb::kUsers},
      {Verb::kClone, 1, 3},
      {Verb::kMove, kAll, 0, 2},
      {Verb::kMove, kAll, 2, 3},
      {.verb = Verb::kMove, .b = 2, .c = 3, .rounds = 9},  // Until the source has committed.
  };
  for (int m = 0; m < 3; ++m) {
    for (const Verb verb : {Verb::kWipe, Verb::kCut, Verb::kPutBack, Verb::kAdvice})
      actions.push_back({verb, m});
    actions.push_back({Verb::kRecover, m, static_cast<int>(Source::kFile)});
  }
  return actions;
}

Actions AlphabetOfCaches() {
  Actions actions = {{Verb::kHeal}, {Verb::kStart}};
  for (int m = 0; m < 3; ++m) {
    actions.insert(actions.end(), {{Verb::kCrash, m}, {Verb::kCut, m}});
    for (const int rounds : {0, 1, 2, kUntilRest})
      actions.push_back({.verb = Verb::kStart, .a = m, .rounds = rounds});
  }
  return actions;
}

// The actions of the exhaustive search.
Actions Alphabet(const Layout& layout) {
  if (layout.cache()) return AlphabetOfCaches();
  if (layout.shard_size != 0) return AlphabetOfShards();
  constexpr auto kFile = static_cast<int>(Source::kFile);
  constexpr auto kNothing = static_cast<int>(Source::kNothing);
  Actions actions = {
      {Verb::kHeal},
      {Verb::kWipe},
      {Verb::kStart},
      {Verb::kSnapshot},
      {Verb::kPutBack},
      {Verb::kBackup},
      {Verb::kCreate},
      {Verb::kCreate, 0},
      {Verb::kClone, 0, 1},
      {Verb::kReuse, 1},
      {Verb::kAdd, kAll, 2},
      {Verb::kRemove, kAll, 3},
      {Verb::kReplace, kAll, 3},
      {Verb::kReplace, kAll, 3, 1},
      {Verb::kRecover, 0, kFile},
      {Verb::kRecover, 2, kNothing},
      {Verb::kRecover, 1, 0, 2},
      {.verb = Verb::kRecover, .a = 0, .slip = Slip::kStop, .slip_at = 5},  // Amid the fences.
      {Verb::kPowerCut, kAll, static_cast<int>(Loss::kUnsynced)},
      {.verb = Verb::kRecover, .a = 1, .rounds = 0},
  };
  if (!layout.bootstrapped) {
    actions.push_back({Verb::kJob});
    actions.push_back({.verb = Verb::kJob, .rounds = 0, .slip = Slip::kStop, .slip_at = 1});
  }
  for (int m = 0; m < 3; ++m) {
    for (const Verb verb : {Verb::kWipe, Verb::kCrash, Verb::kCut, Verb::kDamage, Verb::kPowerCut,
                            Verb::kPutBack, Verb::kRecover, Verb::kAdvice}) {
      actions.push_back({verb, m});
    }
  }
  return actions;
}

Action DrawAction(Random& random, int machines) {
  const auto below = [&random](size_t bound) { return static_cast<int>(random.Below(bound)); };
  constexpr std::array kOften = {Verb::kRecover, Verb::kAdvice, Verb::kCut, Verb::kStart};
  Action x{random.OneIn(3) ? kOften[below(kOften.size())]
                           : static_cast<Verb>(below(static_cast<size_t>(Verb::kMove)))};
  const bool needs_one = x.verb == Verb::kClone || x.verb == Verb::kReuse;
  const bool mostly_all = x.verb == Verb::kHeal || x.verb == Verb::kCreate ||
                          x.verb == Verb::kSnapshot || x.verb == Verb::kStart;
  if (needs_one || random.OneIn(5) == mostly_all) x.a = below(machines);
  if (x.verb == Verb::kClone || x.verb == Verb::kAdd) x.b = below(machines);
  if (x.verb == Verb::kRemove || x.verb == Verb::kReplace) x.b = 1 + below(machines);
  if (x.verb == Verb::kDamage || (x.verb == Verb::kRecover && random.OneIn(2))) x.b = below(3);
  if (x.verb == Verb::kReplace && random.OneIn(2)) x.c = below(machines);
  if (x.verb == Verb::kRecover && x.b == 0 && random.OneIn(3)) x.c = 1 + below(machines);
  if (x.verb == Verb::kPowerCut && random.OneIn(2)) {
    x.b = static_cast<int>(Loss::kUnsynced);
    if (random.OneIn(2)) x.c = below(1U << machines);
  }
  if (random.OneIn(4)) x.rounds = below(3);
  const bool runs_job =
      x.verb == Verb::kRecover || x.verb == Verb::kAdvice || x.verb == Verb::kPowerCut;
  if ((x.verb >= Verb::kCreate || runs_job) && random.OneIn(3)) {
    x.slip = static_cast<Slip>(below(kSlips));
    x.slip_at = below(runs_job ? 4 * machines : 6);
  }
  return x;
}

// Faults mostly hit whole shards, and each machine stays in its shard.
Action DrawForShards(Random& random, const Layout& layout) {
  const auto below = [&random](size_t bound) { return static_cast<int>(random.Below(bound)); };
  const int size = layout.shard_size;
  const bool adds = layout.shards < static_cast<int>(kShards);
  if (adds && random.OneIn(5)) {
    return {.verb = Verb::kShardAdd,
            .b = layout.shards + below(2),
            .rounds = random.OneIn(4) ? below(3) : kUntilRest,
            .slip = random.OneIn(2) ? static_cast<Slip>(below(kSlips)) : Slip::kNone};
  }
  if (random.OneIn(12)) return {Verb::kWaive, below(layout.peers.size())};
  if (random.OneIn(4)) {
    return {Verb::kMove, kAll, below(kSlots), 1 + below(kShards + adds),
            random.OneIn(2) ? below(14) : kUntilRest};
  }
  if (random.OneIn(6)) return {std::array{Verb::kUsers, Verb::kSnapshot, Verb::kBackup}[below(3)]};
  if (random.OneIn(10)) return {Verb::kPutBack, AllOf(1 + below(kShards))};
  Action x = DrawAction(random, size * static_cast<int>(kShards));
  if (x.verb == Verb::kClone && size == 1 && !adds) return {Verb::kClone, x.a, kShards};
  if (x.verb == Verb::kReplace) x.c = kNobody;
  if (x.verb == Verb::kClone || x.verb == Verb::kReuse || x.verb == Verb::kCreate ||
      x.verb == Verb::kJob || x.verb == Verb::kAdd) {
    return DrawForShards(random, layout);
  }
  const bool harms = x.verb <= Verb::kPutBack && x.verb != Verb::kHeal;
  if (harms && (x.a == kAll ? x.verb != Verb::kStart : random.OneIn(2)))
    x.a = AllOf(1 + below(kShards));
  return x;
}

// Draws power cuts, restores and whatever interrupts them, but no fault of a disk.
Action DrawGentle(Random& random, const Layout& layout) {
  const auto below = [&random](size_t bound) { return static_cast<int>(random.Below(bound)); };
  const auto machines = static_cast<int>(layout.peers.size());
  constexpr std::array kGentle = {Verb::kCrash,    Verb::kStart,    Verb::kStart,   Verb::kCut,
                                  Verb::kHeal,     Verb::kArrive,   Verb::kBackup,  Verb::kBackup,
                                  Verb::kPowerCut, Verb::kPowerCut, Verb::kRecover, Verb::kRecover,
                                  Verb::kMove,     Verb::kMove,     Verb::kMove};
  Action x{kGentle[below(kGentle.size() - (layout.shard_size == 0 ? 3 : 0))]};
  if (x.verb == Verb::kMove)
    return {x.verb, kAll, below(kSlots), 1 + below(kShards),
            random.OneIn(2) ? below(14) : kUntilRest};
  if (x.verb == Verb::kCrash || x.verb == Verb::kCut ||
      (x.verb != Verb::kRecover && random.OneIn(3)))
    x.a = below(machines);
  if (x.verb == Verb::kRecover && !random.OneIn(4)) x.b = static_cast<int>(Source::kFile);
  if (x.verb == Verb::kPowerCut) {
    x.b = static_cast<int>(Loss::kUnsynced);
    x.c = below(1U << machines);
  }
  if (random.OneIn(4)) x.rounds = below(6);
  if (random.OneIn(2)) {
    x.slip = static_cast<Slip>(below(kSlips));
    x.slip_at = below(4 * machines);
  }
  return x;
}

// Draws restarts and partitions, often in the middle of a job or a migration, and no repair.
Action DrawForCaches(Random& random, const Layout& layout) {
  const auto below = [&random](size_t bound) { return static_cast<int>(random.Below(bound)); };
  constexpr std::array kFaults = {Verb::kCrash, Verb::kStart, Verb::kStart,
                                  Verb::kStart, Verb::kCut,   Verb::kHeal,
                                  Verb::kUsers, Verb::kMove,  Verb::kMove};
  const bool sharded = layout.shard_size != 0;
  Action x{kFaults[below(kFaults.size() - (sharded ? 0 : 3))]};
  if (x.verb == Verb::kMove) {
    x.b = below(kSlots);
    x.c = 1 + below(kShards);
  } else if (x.verb != Verb::kHeal && x.verb != Verb::kUsers) {
    x.a = sharded && random.OneIn(3) ? AllOf(1 + below(kShards)) : below(layout.peers.size());
  }
  if (random.OneIn(2)) x.rounds = below(x.verb == Verb::kMove ? 14 : 5);
  if (random.OneIn(3)) {
    x.slip = static_cast<Slip>(below(kSlips));
    x.slip_at = below(4 * layout.peers.size());
  }
  return x;
}

// Draws the few actions that lead an old or a second copy to a waiver or a power cut.
Action DrawAroundCopies(Random& random, const Layout& layout) {
  const auto below = [&random](size_t bound) { return static_cast<int>(random.Below(bound)); };
  const bool has_spare = layout.shard_size == 1 && layout.shards == kShards;
  const std::array<Action, 10> choices = {{
      {Verb::kSnapshot},
      {Verb::kMove, kAll, below(kSlots), 1 + below(kShards)},
      {Verb::kCrash, AllOf(1)},
      {Verb::kCrash, AllOf(1 + below(kShards))},
      {Verb::kPowerCut, kAll, static_cast<int>(Loss::kUnsynced)},
      {Verb::kStart, AllOf(1 + below(kShards))},
      {Verb::kPutBack, AllOf(1 + below(kShards))},
      {Verb::kWaive, below(layout.peers.size())},
      {Verb::kWaive, below(layout.peers.size())},
      has_spare ? Action{Verb::kClone, below(kShards), kShards, kNobody, below(2) * kUntilRest}
                : Action{Verb::kUsers},
  }};
  return choices[below(choices.size())];
}

Finding Describe(const State& state, uint64_t seed, const Actions& actions) {
  Finding finding{state.violation, "--replay " + std::string(state.layout->name)};
  finding.replay += " " + std::to_string(seed);
  for (const Action& action : actions) finding.replay += " " + action.ToString();
  return finding;
}

State PlayAll(const Layout& layout, uint64_t seed, const Actions& actions) {
  State state = Begin(layout, seed);
  for (const Action& action : actions) Play(state, action);
  Finish(state, [](const Action&) {});
  return state;
}

}  // namespace

std::span<const Layout> Layouts() {
  static const std::vector<Layout> kLayouts = MakeLayouts();
  return kLayouts;
}

Finding SearchAll(const Layout& layout, int depth, Counts* counts) {
  struct Path {
    State state;
    Actions actions;
  };
  const Actions alphabet = Alphabet(layout);
  std::vector<Path> paths{{Begin(layout, 1), {}}};
  std::unordered_set<uint64_t> seen{paths.front().state.Fingerprint()};
  uint64_t sequences = 1;
  State state;
  for (int length = 1; length <= depth; ++length) {
    counts->sequences += sequences *= alphabet.size();
    for (const Path& path : std::exchange(paths, {})) {
      for (const Action& action : alphabet) {
        state = path.state;
        Play(state, action);
        ++counts->actions;
        if (state.violation.empty() && !seen.insert(state.Fingerprint()).second) continue;
        ++counts->states;
        Actions actions = path.actions;
        actions.push_back(action);
        if (length < depth) paths.push_back({state, actions});
        Finish(state, [](const Action&) {});
        if (!state.violation.empty()) return Describe(state, 1, actions);
      }
    }
  }
  return {};
}

Finding SearchSeed(const Layout& layout, uint64_t seed, Counts* counts) {
  Random random(~seed);
  Actions actions(6 + random.Below(20));
  const bool gentle = layout.bootstrapped && random.OneIn(5);
  const bool copies = layout.shard_size != 0 && !gentle && random.OneIn(8);
  for (Action& action : actions) {
    if (layout.cache()) {
      action = DrawForCaches(random, layout);
    } else if (gentle) {
      action = DrawGentle(random, layout);
    } else if (copies) {
      action = DrawAroundCopies(random, layout);
    } else {
      action = layout.shard_size != 0 ? DrawForShards(random, layout)
                                      : DrawAction(random, static_cast<int>(layout.peers.size()));
    }
  }
  ++counts->sequences;
  counts->actions += actions.size();
  const State state = PlayAll(layout, seed, actions);
  if (state.violation.empty()) return {};
  for (size_t before = 0; before != actions.size();) {
    before = actions.size();
    for (size_t i = actions.size(); i-- > 0;) {
      Actions fewer = actions;
      fewer.erase(fewer.begin() + static_cast<ptrdiff_t>(i));
      if (PlayAll(layout, seed, fewer).violation == state.violation) actions = std::move(fewer);
    }
  }
  return Describe(state, seed, actions);
}

}  // namespace kiwi::identity::sim
