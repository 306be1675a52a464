// Counts the time and the bytes of commands for each hash slot, for CLUSTER SLOT-STATS.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <vector>

#include "base/hash.h"
#include "commands/core/diagnostics_view.h"

namespace kiwi::request {

// The class is thread-safe. It allocates its 384 KB when first enabled, and keeps its counts while
// disabled, as Valkey does.
class SlotCounters {
 public:
  SlotCounters() = default;
  ~SlotCounters() { delete table_.load(); }
  SlotCounters(const SlotCounters&) = delete;
  SlotCounters& operator=(const SlotCounters&) = delete;

  void SetEnabled(bool on);
  bool enabled() const { return enabled_.load(std::memory_order_relaxed); }

  void Add(uint16_t slot, const commands::SlotTraffic& traffic);
  void Reset(uint16_t slot);
  void ResetAll();
  // Returns an element for each slot, or none while the counters are disabled.
  std::vector<commands::SlotTraffic> Read() const;

 private:
  struct Cell {
    std::atomic<uint64_t> cpu_ns{0};
    std::atomic<uint64_t> bytes_in{0};
    std::atomic<uint64_t> bytes_out{0};
  };
  using Table = std::array<Cell, kSlotCount>;

  std::atomic<bool> enabled_{false};
  std::atomic<Table*> table_{nullptr};  // Owned; set once.
};

}  // namespace kiwi::request
