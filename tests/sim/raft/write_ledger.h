// Compares what the nodes report about each write with what the log holds.
#pragma once

#include <cstddef>
#include <cstdint>
#include <vector>

#include "raft/core/types.h"
#include "sim/raft/machine.h"

namespace kiwi::sim {

// The methods throw Violation. They identify a write by its value.
class WriteLedger {
 public:
  // Registers a new write, and returns its value.
  uint32_t Add();
  // Call whenever any node applies an entry, with the records in the entry's bytes.
  void OnApplied(raft::LogIndex index, const std::vector<Record>& records);
  void OnAcknowledged(uint32_t value, raft::LogIndex index) const;
  // Notes that a client was told that its write has certainly not happened.
  void OnFailed(uint32_t value);

  // Notes that a leader has refused the write under this sequence number.
  void OnRefused(uint32_t value, uint64_t sequence);
  bool WasRefused(uint32_t value, uint64_t sequence) const;

 private:
  struct Fate {
    raft::LogIndex index = 0;  // 0 until a node applies the write
    size_t position = 0;
    bool failed = false;
    uint64_t last_refused_sequence = 0;
  };

  std::vector<Fate> fates_{1};  // No write has the value 0.
};

}  // namespace kiwi::sim
