// The switch for the deliberate bugs (mutants) that plant_mutants.py inserts into copies of the
// sources. Only a program that links such copies defines Mutants().
#pragma once

#include <cstddef>
#include <limits>
#include <span>

namespace kiwi::sim {

struct Mutant {
  const char* name;
  const char* bug;
};

// Returns the mutants of this program, in the order of their table.
std::span<const Mutant> Mutants();

inline constexpr size_t kNoMutant = std::numeric_limits<size_t>::max();

// An index into Mutants(). Not atomic, because the simulators have one thread.
inline size_t active_mutant = kNoMutant;

}  // namespace kiwi::sim
