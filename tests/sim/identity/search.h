// Chooses the actions: all short sequences, or long ones from a seed.
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "sim/identity/action.h"
#include "sim/identity/state.h"

namespace kiwi::identity::sim {

std::span<const Layout> Layouts();

struct Finding {
  std::string violation;  // Empty if there is none.
  std::string replay;     // The arguments that replay the sequence.
};

struct Counts {
  uint64_t sequences = 0;  // Including those that pass through a state that was seen before.
  uint64_t states = 0;
  uint64_t actions = 0;
};

// Tries all sequences of up to `depth` actions, and Finish after each. Returns the first violation.
Finding SearchAll(const Layout& layout, int depth, Counts* counts);
// Performs 6 to 25 random actions, and then Finish. A failing sequence is shortened as far as
// possible.
Finding SearchSeed(const Layout& layout, uint64_t seed, Counts* counts);

}  // namespace kiwi::identity::sim
