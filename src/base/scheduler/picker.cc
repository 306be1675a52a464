#include "base/scheduler/picker.h"

#include <algorithm>
#include <bit>

namespace kiwi::scheduler {

void Picker::SetPolicy(const SchedulingPolicy& policy) {
  policy_ = policy;
  // Heavy lies halfway between its neighbours.
  const auto heavy = static_cast<size_t>(Priority::kHeavy);
  for (int& weight : policy_.weights) weight *= 2;
  policy_.weights[heavy] = (policy_.weights[heavy - 1] + policy_.weights[heavy + 1]) / 2;
  initial_credit_ns_ = policy.weighted ? 0 : -kGraceNs * policy.floor_percent / 100;
  credit_ns_.fill(initial_credit_ns_);
  kept_ns_.fill(0);
}

Picker::Turn Picker::Pick(PrioritySet waiting) {
  const auto highest = static_cast<size_t>(std::countr_zero(waiting));
  size_t owed = highest;  // The lower priority with the most credit, if any has some.
  int64_t most_ns = 0;
  for (size_t level = highest + 1; highest != 0 && level < kPriorityCount; ++level) {
    if ((waiting >> level & 1) == 0 || credit_ns_[level] <= most_ns) continue;
    owed = level;
    most_ns = credit_ns_[level];
  }
  if (owed != highest) return Promote(static_cast<Priority>(owed));
  credit_ns_[highest] = initial_credit_ns_;
  kept_ns_[highest] = 0;
  return {.priority = static_cast<Priority>(highest)};
}

Picker::Turn Picker::Promote(Priority priority) {
  credit_ns_[static_cast<size_t>(priority)] -= kSliceNs;
  kept_ns_[static_cast<size_t>(priority)] = kKeptNs;
  return {.priority = priority, .promoted = true};
}

void Picker::Charge(Turn turn, int64_t ns, PrioritySet waiting) {
  if (turn.priority == Priority::kCritical) return;
  if (turn.promoted) credit_ns_[static_cast<size_t>(turn.priority)] += kSliceNs - ns;
  waiting |= SetOf(turn.priority);
  int total = 0;
  for (size_t level = 1; level < kPriorityCount; ++level)
    total += (waiting >> level & 1) != 0 ? policy_.weights[level] : 0;
  for (auto level = static_cast<size_t>(Priority::kNormal); level < kPriorityCount; ++level) {
    // A priority that was served as the highest has not been passed over.
    if (!turn.promoted && level == static_cast<size_t>(turn.priority)) continue;
    int64_t& credit = credit_ns_[level];
    credit +=
        policy_.weighted ? ns * policy_.weights[level] / total : ns * policy_.floor_percent / 100;
    if ((waiting >> level & 1) != 0) continue;
    // A priority that does not wait pays off its debt. It saves at most for its next request.
    kept_ns_[level] = std::max<int64_t>(0, kept_ns_[level] - ns);
    credit = std::min(credit, kept_ns_[level] > 0 ? kSliceNs : initial_credit_ns_);
  }
}

}  // namespace kiwi::scheduler
