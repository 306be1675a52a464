#include "raft/node/log_window.h"

#include <algorithm>

namespace kiwi::raft {

using scheduler::Priority;

LogWindow::Room LogWindow::RoomAt(LogIndex applied, int64_t now_ns) {
  for (; !unapplied_.empty() && unapplied_.front().index <= applied; unapplied_.pop_front())
    unapplied_ns_ -= unapplied_.front().cost_ns;
  Room room{.limited = scheduler::kBelowNormal,
            .cost_ns = std::max(scheduler::kSliceNs, commit_latency_.ns() / 2) - unapplied_ns_};
  if (now_ns < limits_normal_until_ns_) room.limited |= SetOf(Priority::kNormal);
  if (late_.empty()) [[likely]]
    return room;

  std::erase_if(late_, [now_ns](const auto& late) { return now_ns - late.second.at_ns > kSickNs; });
  const auto lagging = [this](int64_t ns) {
    return static_cast<size_t>(
        std::ranges::count_if(late_, [ns](const auto& late) { return late.second.lag_ns >= ns; }));
  };
  if (2 * lagging(kBehindNs) > voters_) {
    room.limited = ~SetOf(Priority::kCritical);
    room.held = room.limited;
    room.held_until_ns = all_floor_ns_;
  } else if (late_.size() > lagging(kSickNs)) {
    room.held = scheduler::kBelowNormal;
    room.held_until_ns = low_floor_ns_;
  }
  if (now_ns >= room.held_until_ns) room.held = 0;
  return room;
}

void LogWindow::OnAppended(LogIndex index, int64_t cost_ns, int64_t now_ns) {
  constexpr int64_t kFloorDivisor = 20;  // 5 % of the time
  if (cost_ns == 0) return;
  unapplied_.push_back({index, cost_ns});
  unapplied_ns_ += cost_ns;
  low_floor_ns_ = now_ns + std::min(kFloorDivisor * cost_ns, kSickNs);
  all_floor_ns_ = now_ns + kBehindNs;
}

void LogWindow::OnApplyLag(NodeId voter, int64_t lag_ns, size_t voters, int64_t now_ns) {
  voters_ = voters;
  if (lag_ns >= kLateNs) {
    late_[voter] = {lag_ns, now_ns};
  } else {
    late_.erase(voter);
  }
}

void LogWindow::Clear() {
  unapplied_.clear();
  unapplied_ns_ = 0;
  late_.clear();
}

}  // namespace kiwi::raft
