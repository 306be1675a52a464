#include "raft/node/cluster_meter.h"

#include <algorithm>
#include <utility>

#include "raft/core/quorum.h"

namespace kiwi::raft {
namespace {

// Maximum number of unacknowledged entries per follower whose creation times are kept.
constexpr size_t kTimedEntriesMax = 256;

uint64_t ElapsedNs(int64_t since_ns, int64_t now_ns) {
  return static_cast<uint64_t>(std::max<int64_t>(0, now_ns - since_ns));
}

bool Campaigns(Role role) { return role == Role::kPreCandidate || role == Role::kCandidate; }

}  // namespace

void ClusterMeter::OnSoftState(const SoftState& state, const Core& core, int64_t now_ns) {
  const bool won = state.role == Role::kLeader && last_.role != Role::kLeader;
  // A sole voter elects itself at once, so it may become leader without having been seen as a
  // candidate.
  const bool begun = !Campaigns(last_.role) && (Campaigns(state.role) || won);
  stats_.elections_begun += begun ? 1 : 0;
  stats_.elections_won += won ? 1 : 0;
  if (state.leader != last_.leader) {
    if (last_.leader != kNoNode) leaderless_since_ns_ = LastLedNs(core, now_ns);
    if (state.leader != kNoNode) {
      leaderless_.Record(ElapsedNs(leaderless_since_ns_, now_ns));
      leader_since_ns_ = now_ns;
      ++stats_.leader_changes;
    }
    for (auto& [id, peer] : peers_) peer.unacknowledged.clear();
  }
  last_ = state;
}

// Returns the time of the previous leader's last message, because a leader fails long before a
// timeout reveals the failure. If this node was the leader, returns the last time at which a
// majority responded.
int64_t ClusterMeter::LastLedNs(const Core& core, int64_t now_ns) {
  if (last_.leader != core.id()) return std::max(leader_since_ns_, peers_[last_.leader].led_ns);
  const uint64_t answered_ns = QuorumValue(core.membership(), [&](NodeId node) {
    return static_cast<uint64_t>(node == core.id() ? now_ns : peers_[node].answered_ns);
  });
  return std::max(leader_since_ns_, static_cast<int64_t>(answered_ns));
}

void ClusterMeter::OnMembership(const Membership& membership) {
  std::erase_if(peers_, [&](const auto& peer) {
    return peer.first != last_.leader && membership.Find(peer.first) == nullptr;
  });
}

void ClusterMeter::OnAppended(const Core& core, int64_t now_ns) {
  for (const Progress& progress : core.progress()) {
    if (progress.id == core.id()) continue;
    std::deque<TimedEntry>& timed = peers_[progress.id].unacknowledged;
    if (timed.size() < kTimedEntriesMax) timed.push_back({core.last_index(), now_ns});
  }
}

void ClusterMeter::OnAcknowledged(NodeId from, LogIndex index, int64_t now_ns) {
  PeerTimes& peer = peers_[from];
  for (; !peer.unacknowledged.empty() && peer.unacknowledged.front().index <= index;
       peer.unacknowledged.pop_front()) {
    peer.replication.Record(ElapsedNs(peer.unacknowledged.front().created_ns, now_ns));
  }
}

void ClusterMeter::OnReceived(const Message& message, Term term, int64_t now_ns) {
  ++stats_.received[IndexOf(message)];
  switch (message.type) {
    case MessageType::kVoteResponse:
    case MessageType::kPreVoteResponse:
      ++(message.reject ? stats_.refusals_received : stats_.votes_received);
      break;
    case MessageType::kAppend:
    case MessageType::kHeartbeat:
      peers_[message.from].led_ns = now_ns;
      break;
    case MessageType::kAppendResponse:
    case MessageType::kHeartbeatResponse:
      if (message.term != term || message.reject) break;
      peers_[message.from].answered_ns = now_ns;
      if (message.type == MessageType::kAppendResponse)
        OnAcknowledged(message.from, message.index, now_ns);
      break;
    default:
      break;
  }
}

void ClusterMeter::OnSent(const Message& message) {
  ++stats_.sent[IndexOf(message)];
  if (message.type == MessageType::kVoteResponse || message.type == MessageType::kPreVoteResponse) {
    ++(message.reject ? stats_.votes_refused : stats_.votes_granted);
  }
}

ClusterStats ClusterMeter::stats() const {
  ClusterStats stats = stats_;
  stats.leaderless.Add(leaderless_);
  stats.commit.Add(commit_);
  for (const auto& [id, peer] : peers_) {
    metrics::HistogramSum sum;
    sum.Add(peer.replication);
    if (sum.count() > 0) stats.replication.emplace(id, std::move(sum));
  }
  return stats;
}

}  // namespace kiwi::raft
