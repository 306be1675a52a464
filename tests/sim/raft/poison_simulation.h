// Simulates clusters in which records crash, hang or exhaust the memory of some or all nodes, and
// in which nodes are killed or stopped in the middle of a record. It runs the real PoisonTracker
// and JudgePoison. Raft itself is modelled as a single log, of which each node has a prefix.
#pragma once

#include <cstdint>

namespace kiwi::sim {

struct PoisonCounts {
  uint64_t skipped = 0;    // records that the cluster has skipped automatically
  uint64_t consented = 0;  // records that an operator has skipped
  uint64_t repaired = 0;   // holds that a snapshot has ended
  uint64_t executed_poison = 0;
};

// Throws Violation if a finished record is skipped or dropped without consent, if a node serves the
// effect of a skipped record, if queued poison records cost several outages, or if the healed
// cluster makes no progress. Kills and stops alone must need no operator, and skip nothing.
void SimulatePoison(uint64_t seed, PoisonCounts* counts);

}  // namespace kiwi::sim
