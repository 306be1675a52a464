#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <map>
#include <utility>

#include "base/clock.h"
#include "fault/link_faults.h"
#include "net/loop.h"

namespace kiwi::raft {

// Holds messages that an injected fault delays, in order or individually. Not thread-safe.
template <typename T>
class DelayLine {
 public:
  bool empty() const { return held_.empty(); }
  size_t size() const { return held_.size(); }
  // True if this message must go through the line: it is delayed, or must not overtake a delayed
  // one.
  bool Wants(const fault::LinkVerdict& verdict) const {
    return verdict.delay_ms > 0 || in_order_ > 0;
  }
  void Push(T item, const fault::LinkVerdict& verdict) {
    int64_t due = SystemClock().MonotonicNs() + verdict.delay_ms * 1'000'000;
    if (!verdict.reorder) {
      due = last_due_ns_ = in_order_ > 0 ? std::max(due, last_due_ns_) : due;
      ++in_order_;
    }
    held_.emplace(due, Held{std::move(item), !verdict.reorder});
  }
  // Takes the next item if it is due, and otherwise schedules a wake-up of `loop`. Call on that
  // loop's thread in each iteration.
  bool PopDue(net::Loop& loop, T* item) {
    if (held_.empty()) return false;
    if (const int64_t due_ns = held_.begin()->first; due_ns > SystemClock().MonotonicNs()) {
      loop.WakeAt(due_ns);
      return false;
    }
    Held& held = held_.begin()->second;
    if (held.in_order) --in_order_;
    *item = std::move(held.item);
    held_.erase(held_.begin());
    return true;
  }
  void Clear() {
    held_.clear();
    in_order_ = 0;
  }

 private:
  struct Held {
    T item;
    bool in_order;
  };
  std::multimap<int64_t, Held> held_;  // by due time; equal times keep their order
  size_t in_order_ = 0;
  int64_t last_due_ns_ = 0;
};

}  // namespace kiwi::raft
