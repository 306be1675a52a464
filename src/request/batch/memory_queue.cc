#include "request/batch/memory_queue.h"

#include "base/clock.h"
#include "base/memory_account.h"

namespace kiwi::request {

using scheduler::Priority;

MemoryQueue::Place::Place(MemoryQueue* queue, Priority priority, uint64_t bytes,
                          std::function<void()> on_turn)
    : queue_(*queue), priority_(priority), bytes_(bytes) {
  MutexLock lock(queue_.mu_);
  std::list<Place*>& waiting = queue_.waiting_[static_cast<size_t>(priority_)];
  position_ = waiting.insert(waiting.end(), this);
  queue_.AdvanceLocked();
  on_turn_ = std::move(on_turn);
}

MemoryQueue::Place::~Place() {
  MutexLock lock(queue_.mu_);
  if (admitted()) {
    queue_.admitted_bytes_ -= bytes_;
  } else {
    queue_.waiting_[static_cast<size_t>(priority_)].erase(position_);
  }
  queue_.AdvanceLocked();
}

void MemoryQueue::Place::Resize(uint64_t bytes) {
  if (bytes == bytes_) return;
  MutexLock lock(queue_.mu_);
  if (admitted()) queue_.admitted_bytes_ += bytes - bytes_;
  bytes_ = bytes;
}

bool MemoryQueue::IsMinor(uint64_t bytes) {
  return bytes <= memory::Account::OfProcess().Available() / 64;
}

void MemoryQueue::Advance() {
  MutexLock lock(mu_);
  AdvanceLocked();
}

void MemoryQueue::AdvanceLocked() {
  for (;;) {
    scheduler::PrioritySet levels = 0;
    for (size_t level = 0; level < waiting_.size(); ++level)
      levels |= waiting_[level].empty() ? 0 : SetOf(static_cast<Priority>(level));
    if (levels == 0) return;
    scheduler::Picker picker = picker_;  // A turn that cannot be used must cost no credit.
    const scheduler::Picker::Turn turn = picker.Pick(levels);
    std::list<Place*>& waiting = waiting_[static_cast<size_t>(turn.priority)];
    Place& first = *waiting.front();
    if (turn.priority != Priority::kCritical && must_wait_(first.bytes_, admitted_bytes_)) return;
    picker.Charge(turn, scheduler::kSliceNs, levels);
    picker_ = picker;
    waiting.pop_front();
    admitted_bytes_ += first.bytes_;
    first.admitted_ns_ = SystemClock().MonotonicNs();
    if (first.on_turn_) first.on_turn_();
  }
}

}  // namespace kiwi::request
