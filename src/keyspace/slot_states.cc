#include "keyspace/slot_states.h"

#include <algorithm>

#include "base/coding.h"

namespace kiwi::keyspace {
namespace {

// The record holds the version, and then a state and a length for each run of equal states.
constexpr std::string_view kSlotStatesRecord = "shard:slots";

std::string EncodeSlotStates(uint64_t version, const SlotStates::Table& table) {
  std::string text;
  PutVarint(&text, version);
  for (auto run = table.begin(); run != table.end();) {
    const auto end = std::find_if(run, table.end(), [&](SlotState s) { return s != *run; });
    PutVarint(&text, static_cast<uint64_t>(*run));
    PutVarint(&text, static_cast<uint64_t>(end - run));
    run = end;
  }
  return text;
}

// Returns the version. Slots that a malformed record does not describe count as foreign.
uint64_t DecodeSlotStates(std::string_view text, SlotStates::Table* table) {
  table->fill(SlotState::kForeign);
  uint64_t version = 0;
  if (!GetVarint(&text, &version)) return 1;
  for (uint64_t slot = 0, state = 0, length = 0;
       GetVarint(&text, &state) && GetVarint(&text, &length); slot += length) {
    if (state > static_cast<uint64_t>(SlotState::kForeign) || length > kSlotCount - slot) break;
    std::fill_n(table->begin() + slot, length, static_cast<SlotState>(state));
  }
  return std::max<uint64_t>(version, 1);
}

}  // namespace

SlotStates::SlotStates(Records* records) : records_(*records) { records->AddListener(this); }

void SlotStates::Set(const Table& table) {
  if (sharded() && table == Copy()) return;
  records_.Set(kSlotStatesRecord, EncodeSlotStates(version() + 1, table));
}

void SlotStates::OnRecordChanged(std::string_view name, const std::string* text) {
  if (name != kSlotStatesRecord || (text == nullptr && !sharded())) return;
  const Table before = Copy();
  Table table{};
  const uint64_t version = text == nullptr ? 0 : DecodeSlotStates(*text, &table);
  for (size_t slot = 0; slot < table.size(); ++slot) {
    states_[slot].store(table[slot], std::memory_order_relaxed);
  }
  handing_over_ = std::ranges::any_of(table, [](SlotState state) {
    return state == SlotState::kFrozen || state == SlotState::kArriving;
  });
  version_.store(version, std::memory_order_release);
  for (const auto& on_change : subscribers_) on_change(before);
}

void SlotStates::OnRecordsReplaced() {
  OnRecordChanged(kSlotStatesRecord, records_.Find(kSlotStatesRecord).get());
}

SlotStates::Table SlotStates::Copy() const {
  Table table;
  for (uint16_t slot = 0; slot < kSlotCount; ++slot) table[slot] = of(slot);
  return table;
}

}  // namespace kiwi::keyspace
