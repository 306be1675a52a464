// Bounds the input that the handlers of one loop work on, and orders the connections whose input
// waits in their sockets meanwhile.
//
// Input belongs to a lane, by its priority and its size. Room that becomes free goes to the highest
// waiting priority, and there to the connection that has waited longest. Beyond the limit, each
// lane may still hold an eighth of it. So no priority starves, and a request never depends on the
// progress of larger ones, or of those of a lower priority.
#pragma once

#include <array>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <set>
#include <utility>

#include "base/scheduler/picker.h"

namespace kiwi::net {

class Connection;

// Only the loop's thread may use it, except where noted. Sizes are in bytes.
class InputRoom {
 public:
  using Lane = uint8_t;
  static constexpr Lane kNoLane = UINT8_MAX;
  // A waiting connection, with the monotonic time at which its request first waited.
  using Waiter = std::pair<int64_t, Connection*>;

  static Lane LaneOf(scheduler::Priority priority, size_t bytes) {
    const size_t size_class = bytes <= (4 << 10) ? 0 : bytes <= (16 << 10) ? 1 : 2;
    return static_cast<Lane>(static_cast<size_t>(priority) * kSizeClasses + size_class);
  }

  explicit InputRoom(size_t bytes_max) : bytes_max_(bytes_max) {}
  void SetBytesMax(size_t bytes) { bytes_max_ = bytes; }                   // For any thread.
  void SetRefused(scheduler::PrioritySet refused) { refused_ = refused; }  // See Loop::SetRefused.

  // Returns the charge, which the caller must pass to Release. It is at most a quarter of the
  // limit, so that a single huge request holds up neither others nor its own connection.
  size_t Hold(Lane lane, size_t bytes);
  void Release(Lane lane, size_t charge) {
    held_ -= charge;
    lanes_[lane].held -= charge;
  }

  // While this is false, all input may be read.
  bool crowded() const { return waiting_ != 0 || held_ >= bytes_max(); }
  // Returns true if new input may be read although the room is crowded.
  bool Passes(Lane lane) const { return lanes_[lane].waiters.empty() && IsBelowFloor(lane); }

  void Add(Lane lane, Waiter waiter) { waiting_ += lanes_[lane].waiters.insert(waiter).second; }
  void Remove(Lane lane, Waiter waiter) { waiting_ -= lanes_[lane].waiters.erase(waiter); }
  // Returns the waiting connection that may be read now, or null.
  Connection* Next() const;
  size_t waiting() const { return waiting_; }

 private:
  static constexpr size_t kSizeClasses = 3;
  struct LaneState {
    size_t held = 0;
    std::set<Waiter> waiters;
  };

  size_t bytes_max() const { return bytes_max_.load(std::memory_order_relaxed); }
  bool IsBelowFloor(size_t lane) const { return lanes_[lane].held < bytes_max() / 8; }

  std::atomic<size_t> bytes_max_;
  scheduler::PrioritySet refused_ = 0;
  size_t held_ = 0;
  size_t waiting_ = 0;
  std::array<LaneState, scheduler::kPriorityCount * kSizeClasses> lanes_;
};

}  // namespace kiwi::net
