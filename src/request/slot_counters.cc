#include "request/slot_counters.h"

namespace kiwi::request {

void SlotCounters::SetEnabled(bool on) {
  if (on && table_ == nullptr) {
    auto* const table = new Table();
    if (Table* none = nullptr; !table_.compare_exchange_strong(none, table)) delete table;
  }
  enabled_ = on;
}

void SlotCounters::Add(uint16_t slot, const commands::SlotTraffic& traffic) {
  Table* const table = table_;
  if (table == nullptr) return;
  Cell& cell = (*table)[slot];
  cell.cpu_ns.fetch_add(traffic.cpu_ns, std::memory_order_relaxed);
  cell.bytes_in.fetch_add(traffic.bytes_in, std::memory_order_relaxed);
  cell.bytes_out.fetch_add(traffic.bytes_out, std::memory_order_relaxed);
}

void SlotCounters::Reset(uint16_t slot) {
  Table* const table = table_;
  if (table == nullptr) return;
  Cell& cell = (*table)[slot];
  cell.cpu_ns = 0;
  cell.bytes_in = 0;
  cell.bytes_out = 0;
}

void SlotCounters::ResetAll() {
  for (uint16_t slot = 0; slot < kSlotCount; ++slot) Reset(slot);
}

std::vector<commands::SlotTraffic> SlotCounters::Read() const {
  std::vector<commands::SlotTraffic> slots;
  if (!enabled_) return slots;
  slots.reserve(kSlotCount);
  for (const Cell& cell : *table_.load()) {
    slots.push_back(
        {.cpu_ns = cell.cpu_ns, .bytes_in = cell.bytes_in, .bytes_out = cell.bytes_out});
  }
  return slots;
}

}  // namespace kiwi::request
