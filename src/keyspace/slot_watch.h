// Collects the names of the keys that change in some slots, so that a migration can send them again.
// It belongs to this node, and is no part of the replicated state. The class is thread-safe.
#pragma once

#include <atomic>
#include <bitset>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <unordered_set>
#include <vector>

#include "base/hash.h"
#include "base/mutex.h"

namespace kiwi::keyspace {

class SlotWatch {
 public:
  // The watch gives up if the names take more memory than this.
  static constexpr size_t kBytesMax = size_t{256} << 20;

  // Begins to watch `slot`. The caller holds the slot's stripe.
  void Add(uint16_t slot);
  // Forgets all slots and keys.
  void Reset();
  // Returns and forgets the keys that have changed, or nullopt if the watch has given up.
  std::optional<std::vector<std::string>> TakeChanged();

  // The applier calls this while it holds the slot's stripe.
  void NoteChange(uint16_t slot, std::string_view key) {
    if (watching_.load(std::memory_order_relaxed)) [[unlikely]]
      Note(slot, key);
  }
  // Notes that any key may have changed.
  void GiveUp();

 private:
  void Note(uint16_t slot, std::string_view key);

  std::atomic<bool> watching_{false};
  Mutex mu_;
  std::bitset<kSlotCount> slots_ KIWI_GUARDED_BY(mu_);
  std::unordered_set<std::string> changed_ KIWI_GUARDED_BY(mu_);
  size_t bytes_ KIWI_GUARDED_BY(mu_) = 0;
  bool gave_up_ KIWI_GUARDED_BY(mu_) = false;
};

}  // namespace kiwi::keyspace
