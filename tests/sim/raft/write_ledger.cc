#include "sim/raft/write_ledger.h"

#include <algorithm>
#include <string>

#include "sim/raft/violation.h"

namespace kiwi::sim {
namespace {

void RequireOfWrite(bool holds, uint32_t value, const char* otherwise) {
  if (!holds) throw Violation("writes: write " + std::to_string(value) + " " + otherwise);
}

}  // namespace

uint32_t WriteLedger::Add() {
  fates_.emplace_back();
  return static_cast<uint32_t>(fates_.size() - 1);
}

void WriteLedger::OnApplied(raft::LogIndex index, const std::vector<Record>& records) {
  for (size_t position = 0; position < records.size(); ++position) {
    const uint32_t value = records[position].write.value;
    Fate& fate = fates_[value];
    RequireOfWrite(!fate.failed, value, "is applied after it was reported as failed");
    RequireOfWrite(fate.index == 0 || (fate.index == index && fate.position == position), value,
                   "is applied twice");
    fate.index = index;
    fate.position = position;
  }
}

void WriteLedger::OnAcknowledged(uint32_t value, raft::LogIndex index) const {
  RequireOfWrite(fates_[value].index == index, value, "is acknowledged, but is not in the entry");
}

void WriteLedger::OnFailed(uint32_t value) {
  RequireOfWrite(fates_[value].index == 0, value, "is reported as failed after it was applied");
  fates_[value].failed = true;
}

void WriteLedger::OnRefused(uint32_t value, uint64_t sequence) {
  uint64_t& last = fates_[value].last_refused_sequence;
  last = std::max(last, sequence);
}

bool WriteLedger::WasRefused(uint32_t value, uint64_t sequence) const {
  return fates_[value].last_refused_sequence == sequence;
}

}  // namespace kiwi::sim
