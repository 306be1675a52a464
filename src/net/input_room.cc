#include "net/input_room.h"

#include <algorithm>

namespace kiwi::net {

size_t InputRoom::Hold(Lane lane, size_t bytes) {
  const size_t charge = std::min(bytes, bytes_max() / 4);
  held_ += charge;
  lanes_[lane].held += charge;
  return charge;
}

Connection* InputRoom::Next() const {
  for (size_t level = 0; waiting_ != 0 && level < scheduler::kPriorityCount; ++level) {
    const bool refused = (refused_ & SetOf(static_cast<scheduler::Priority>(level))) != 0;
    const bool has_room = (refused ? held_ / 2 : held_) < bytes_max();
    const Waiter* oldest = nullptr;
    for (size_t lane = level * kSizeClasses; lane < (level + 1) * kSizeClasses; ++lane) {
      const std::set<Waiter>& waiters = lanes_[lane].waiters;
      if (waiters.empty() || !(has_room || IsBelowFloor(lane))) continue;
      if (oldest == nullptr || *waiters.begin() < *oldest) oldest = &*waiters.begin();
    }
    if (oldest != nullptr) return oldest->second;
  }
  return nullptr;
}

}  // namespace kiwi::net
