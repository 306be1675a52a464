// Limits the less urgent writes that a leader puts into its log ahead of the appliers. Entries are
// applied in order, so an urgent write waits for all that precede it, on every node.
//
// The window counts the estimated time to apply (Proposal::cost_ns). It is one slice, or half the
// shortest recent commit latency if that is more, and one proposal always fits. It applies to Low
// and Heavy, and to Normal for a minute after a client's High write.
//
// Followers report how long their oldest committed entry has waited for its apply. While one is
// late, Low and Heavy get only a floor. While a majority is behind, all clients are held back,
// because a failover would have to wait for that backlog.
#pragma once

#include <cstdint>
#include <deque>
#include <map>

#include "base/scheduler/picker.h"
#include "base/scheduler/priority.h"
#include "base/scheduler/recent_min.h"
#include "raft/core/types.h"

namespace kiwi::raft {

// Not thread-safe. Times are monotonic nanoseconds.
class LogWindow {
 public:
  static constexpr int64_t kLateNs = 5'000'000;
  static constexpr int64_t kBehindNs = 100'000'000;
  // A minority that lags by more is ignored, so that a sick node holds nobody back.
  static constexpr int64_t kSickNs = 1'000'000'000;

  // Limits the proposals of the next entry.
  struct Room {
    scheduler::PrioritySet limited = 0;  // These priorities share `cost_ns`.
    int64_t cost_ns = 0;                 // While it is positive, another proposal fits.
    scheduler::PrioritySet held = 0;     // These priorities get nothing before `held_until_ns`.
    int64_t held_until_ns = 0;
  };

  Room RoomAt(LogIndex applied, int64_t now_ns);
  // Notes an entry that has taken `cost_ns` of the room.
  void OnAppended(LogIndex index, int64_t cost_ns, int64_t now_ns);
  void OnCommitted(int64_t latency_ns, int64_t now_ns) { commit_latency_.Add(latency_ns, now_ns); }
  void OnHighWrite(int64_t now_ns) { limits_normal_until_ns_ = now_ns + scheduler::kHighMemoryNs; }
  // Notes the report of one of `voters` voters.
  void OnApplyLag(NodeId voter, int64_t lag_ns, size_t voters, int64_t now_ns);
  // Call when the leader changes, because the entries may then never be applied.
  void Clear();

 private:
  struct Unapplied {
    LogIndex index;
    int64_t cost_ns;
  };
  struct Report {
    int64_t lag_ns;
    int64_t at_ns;
  };

  std::deque<Unapplied> unapplied_;
  int64_t unapplied_ns_ = 0;
  scheduler::RecentMin commit_latency_;
  int64_t limits_normal_until_ns_ = 0;
  std::map<NodeId, Report> late_;  // The voters whose last report was at least kLateNs.
  size_t voters_ = 0;
  // When the floor lets the next proposal pass a late voter, and a majority that is behind.
  int64_t low_floor_ns_ = 0;
  int64_t all_floor_ns_ = 0;
};

}  // namespace kiwi::raft
