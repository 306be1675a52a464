// Replaces a leader that answers heartbeats, but holds up the cluster.
//
// A sick node cannot tell its own faults from those of its peers, so the followers measure. Once in
// each round, which usually lasts a second, the leader asks the other voters for a report. While
// there are writes, they ping the leader and each other. The leader gives way if voters that form a
// quorum without it
// - find it far slower to answer than they are themselves, in most rounds, or
// - have nothing to store or receive, although it has entries that it cannot commit.
//
// The transport's thread answers the pings, so a busy net loop or a slow disk does not delay them.
// raft::Handover watches the leader's disk.
#pragma once

#include <cstddef>
#include <cstdint>
#include <map>
#include <optional>
#include <tuple>
#include <vector>

#include "base/mutex.h"
#include "base/runtime/service.h"
#include "base/status.h"
#include "clients/peers/peer_calls.h"
#include "raft/core/types.h"
#include "raft/transport/transport.h"

namespace kiwi::raft {
class Node;
}

namespace kiwi::membership {

struct FollowerReport {
  uint8_t late_rounds = 0;  // Bit n is set if the leader was slow n rounds ago.
  // The follower is storing, applying or receiving entries, or reaches no quorum without the
  // leader.
  bool occupied = false;
  bool writes_wait = false;

  static auto Fields(auto& r) { return std::tie(r.late_rounds, r.occupied, r.writes_wait); }
};

// Averages the delay of the pings to one peer. A delay is the part of a round trip beyond the
// shortest one, because distance is no fault. Not thread-safe.
class PingDelay {
 public:
  // `round_trip_ns` is nullopt if the ping has failed.
  void Add(std::optional<int64_t> round_trip_ns);
  // Returns the mean in nanoseconds since the last call, or nullopt if no ping has ended.
  std::optional<int64_t> TakeMean();

 private:
  int64_t shortest_ns_ = INT64_MAX;
  int64_t sum_ns_ = 0;
  int64_t count_ = 0;
};

// Decides whether a leader should give way. A pure state machine for one term; not thread-safe.
class LeaderJudge {
 public:
  enum class Verdict : uint8_t { kHealthy, kSlow, kSlowLikePredecessor, kStalled };
  struct Sample {
    raft::LogIndex commit_index = 0;
    raft::LogIndex last_index = 0;
    std::vector<raft::NodeId> active;  // Ascending ids of the followers that could take entries.
  };

  // `of_predecessor` is this node's last report on the previous leader.
  explicit LeaderJudge(const FollowerReport& of_predecessor = {});

  void OnReport(raft::NodeId from, const FollowerReport& report) { reports_[from] = report; }
  Verdict EndRound(const raft::Membership& membership, const Sample& sample);
  // Returns false if the cluster has been idle for a while.
  bool wants_pings() const { return ping_rounds_left_ > 0; }

 private:
  std::map<raft::NodeId, FollowerReport> reports_;
  Sample previous_;
  int64_t rounds_ = 0;
  int stalled_rounds_ = 0;
  int ping_rounds_left_ = 0;
  // The previous leader was slow, and this one has not been faster yet. The cause is then the load
  // on any leader, and further handovers would only go in circles.
  bool inherits_slowness_;
};

// Takes both parts, the leader's and the follower's. Thread-safe.
class LeaderWatch {
 public:
  // The collaborators must outlive the object. Construct it before the transport starts.
  LeaderWatch(raft::Node* node, const raft::Transport* transport, peers::PeerCalls* calls);

  Status Start();

 private:
  // The follower's measurements of one leader.
  struct Observation {
    raft::NodeId leader = raft::kNoNode;
    std::vector<raft::NodeId> others;  // The voters other than the leader and this node.
    int pings_left = 0;
    std::map<raft::NodeId, int64_t> delays_ns;  // The latest mean of each of `others`.
    // The state at the end of the last round.
    int64_t at_ns = 0;
    raft::LogIndex last_index = 0;
    raft::PeerLinkStats link;
    FollowerReport report;
  };

  int64_t RoundNs() const;
  void Tick() KIWI_EXCLUDES(mu_);

  // --- on the leader ---
  void EndRound() KIWI_EXCLUDES(mu_);
  void GiveWay(LeaderJudge::Verdict verdict);

  // --- on a follower ---
  void SendPings() KIWI_EXCLUDES(mu_);
  FollowerReport Report(raft::NodeId leader, bool wants_pings) KIWI_EXCLUDES(mu_);
  // Returns the delay within which a quorum without the leader has answered.
  int64_t TakeQuorumDelayNs(const raft::Membership& membership) KIWI_REQUIRES(mu_);

  raft::Node& node_;
  const raft::Transport& transport_;
  peers::PeerCalls& calls_;

  Mutex mu_;
  LeaderJudge judge_ KIWI_GUARDED_BY(mu_);
  Observation seen_ KIWI_GUARDED_BY(mu_);
  std::map<raft::NodeId, PingDelay> pings_ KIWI_GUARDED_BY(mu_);

  // Only the thread uses these fields.
  raft::Term led_term_ = 0;
  int64_t round_end_ns_ = 0;
  bool transfer_tried_ = false;
  size_t pings_sent_ = 0;

  runtime::Service thread_;
};

}  // namespace kiwi::membership
