// Plays clusters in which records crash, hang or exhaust the memory of some nodes or all, with real
// PoisonTrackers and the real verdict. Raft itself is a model: one log, of which each node has a
// prefix.
#pragma once

#include <cstdint>

namespace kiwi::sim {

struct PoisonCounts {
  uint64_t skipped = 0;    // by the cluster itself
  uint64_t consented = 0;  // by an operator
  uint64_t repaired = 0;   // holds that a snapshot has ended
  uint64_t executed_poison = 0;
};

// Throws Violation if a finished record is skipped without consent, if a node serves the effect of
// a skipped record, or if the healed cluster does not go on.
void SimulatePoison(uint64_t seed, PoisonCounts* counts);

}  // namespace kiwi::sim
